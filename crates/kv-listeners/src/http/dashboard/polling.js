// Reads JSON from the node that serves the page, again and again.

const PAUSE_MS = 2000;

// A node may wait this long for the others.
const TIMEOUT_MS = 8000;

// While a refresh waits, the page asks for `livez`, which a node answers without waiting for anything.
const CHECK_MS = 500, ALIVE_MS = 1500;

// Paths are relative, so that the page works behind a proxy.
async function request(path, timeoutMs) {
  // A URL with a name and a password, as in a bookmark, cannot be the base of a request.
  const response = await fetch(new URL(path, location.origin + location.pathname), { signal: AbortSignal.timeout(timeoutMs) });
  if (response.ok) return response;
  throw Object.assign(new Error(`${path} answers with status ${response.status}`), { status: response.status, reason: (await response.text()).trim() });
}

export const read = async path => (await request(path, TIMEOUT_MS)).json();

// Calls `refresh` for ever, and `showFailure` with its errors. A frozen node shows long before a refresh times out.
export async function poll(refresh, showFailure) {
  let isPending = true;
  const checks = setInterval(() => request("livez", ALIVE_MS).catch(error => isPending && showFailure(error)), CHECK_MS);
  try {
    await refresh();
  } catch (error) {
    await showFailure(error);
  } finally {
    isPending = false;
    clearInterval(checks);
    setTimeout(poll, PAUSE_MS, refresh, showFailure);
  }
}
