// Requests to the node that serves the page, with the token of the viewer.

const TOKEN = "crdtkv-token";

export const hasToken = () => sessionStorage.getItem(TOKEN) !== null;
export const keepToken = (token) => (token === null ? sessionStorage.removeItem(TOKEN) : sessionStorage.setItem(TOKEN, token));

/** Return the JSON of a route. The error has the node's explanation as its message. */
export async function get(path, query = {}, token = sessionStorage.getItem(TOKEN)) {
  const headers = token === null ? {} : { Authorization: `Bearer ${token}` };
  // `location.origin` leaves out a user and password in the page's address, which `fetch` would refuse.
  const response = await fetch(`${location.origin}${path}?${new URLSearchParams(query)}`, { headers, signal: AbortSignal.timeout(8000) });
  if (!response.ok) throw new Error((await response.text()).trim() || `status ${response.status}`);
  return response.json();
}
