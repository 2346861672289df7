// Loads the page again if a part of it did not arrive. Otherwise it would stay empty: a browser drops the requests that
// wait for a connection when the network changes, and does not repeat them. This file has no imports for that reason.
addEventListener(
  "error",
  ({ target }) => {
    if (!(target instanceof HTMLScriptElement || (target instanceof HTMLLinkElement && target.rel === "stylesheet")))
      return;
    const notices = document.getElementById("notices");
    if (notices) notices.textContent = "Part of the web UI failed to load. Retrying…";
    setTimeout(() => location.reload(), 2000);
  },
  true,
); // such errors do not bubble
