// Vue's reactivity and an element builder. Templates are not used, because compiling them needs `eval`.

export const { computed, h, nextTick, onMounted, onScopeDispose, reactive, ref, shallowReactive, shallowRef, watch } =
  window.Vue;

/** Build an element: `el("a.button.small", { href }, "text")`. Attributes are optional. Strings become text nodes. */
export function el(selector, ...children) {
  const [tag, ...classes] = selector.split(".");
  const hasAttributes = children[0]?.constructor === Object && !window.Vue.isVNode(children[0]);
  const attributes = hasAttributes ? children.shift() : {};
  const content = children.flat(Infinity).map((child) => (child === "" ? null : child));
  return h(tag, { ...attributes, class: [...classes, attributes.class] }, content);
}

/** Define a component. `setup` receives the props and returns the render function. */
export function component(props, setup) {
  return { props, setup };
}

/** Add an event listener for the lifetime of the calling component. */
export function listen(target, type, listener) {
  target.addEventListener(type, listener);
  onScopeDispose(() => target.removeEventListener(type, listener));
}
