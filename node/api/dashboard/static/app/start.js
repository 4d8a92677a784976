// Starts the application, or explains why it cannot start.

if (window.Vue) {
  const { App } = await import("./main.js");
  window.Vue.createApp(App).mount("#app");
} else {
  const { error } = await (await fetch("/ui/lib/vue.js")).json();
  document.getElementById("app").textContent = `Cannot start: ${error.message}; ${error.hint}.`;
}
