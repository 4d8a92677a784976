// Starts the application, or explains why it cannot start.

async function explain() {
  const { error } = await fetch("/ui/lib/vue.js")
    .then((response) => response.json())
    .catch(() => ({}));
  const reason = error ? `${error.message}; ${error.hint}` : "its files did not load; reload the page";
  document.getElementById("app").textContent = `Cannot start: ${reason}.`;
}

const main = window.Vue && (await import("./main.js").catch(() => window.recoverFromLoadFailure()));
// A login code works only once, so leave it for the reloaded page.
if (window.isRecovering) document.getElementById("app").textContent = "Loading…";
else if (main) window.Vue.createApp(main.App).mount("#app");
else explain();
