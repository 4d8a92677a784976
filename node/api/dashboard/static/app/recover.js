// Reloads the document if one of its files fails to load while the node is reachable.
//
// Chromium aborts pending requests whenever a network interface changes, which happens with every container that starts
// on the same host, and it never retries a failed module. This is a classic script, so that it runs before the others.

{
  const KEY = "orca.reloads";
  const RELOADS_PER_MINUTE = 5;
  const isReachable = () =>
    fetch("/healthz").then(
      (response) => response.ok,
      () => false,
    );

  window.recoverFromLoadFailure = async () => {
    const recent = JSON.parse(sessionStorage.getItem(KEY) ?? "[]").filter((at) => Date.now() - at < 60_000);
    if (window.isRecovering || recent.length >= RELOADS_PER_MINUTE) return;
    window.isRecovering = true;
    // The terminal frame may not open connections, and loses nothing by reloading.
    if (window.parent !== window || (await isReachable()) || (await isReachable())) {
      sessionStorage.setItem(KEY, JSON.stringify([...recent, Date.now()]));
      location.reload();
    } else {
      window.isRecovering = false;
    }
  };

  addEventListener(
    "error",
    ({ target }) => target.matches?.("script, link[rel=stylesheet]") && window.recoverFromLoadFailure(),
    true,
  );
}
