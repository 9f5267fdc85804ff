// The calls to the login service. Replace them with calls to yours.
//
// A login is `{ user, device }`. Its secret is in a cookie that scripts cannot read, so a URL logs nobody in.

const PENDING = "logout ";

const queryOf = ({ user, device }) => new URLSearchParams({ user, device }).toString();

async function call(method, path, query) {
  const response = await fetch(`${path}?${query}`, { method }).catch((cause) => {
    throw Object.assign(new Error("The login service cannot be reached.", { cause }), { reason: "OFFLINE" });
  });
  const result = await response.json().catch(() => ({ error: "The login service has failed. Try again." }));
  if (!response.ok) throw Object.assign(new Error(result.error), response.status === 401 && { reason: "LOGIN_ENDED" });
  return result;
}

// Returns the URL of the login's page.
export async function logIn(login) {
  await call("POST", "login", queryOf(login));
  localStorage.removeItem(PENDING + queryOf(login));
  return `?${queryOf(login)}`;
}

// Rejects with the reason LOGIN_ENDED unless this browser has the login. Without auth, there is no token.
export const getToken = async (login) => (await call("GET", "token", queryOf(login))).token;

// Records a logout at once, so that it holds even if the page closes or the service cannot be reached.
export const beginLogout = (login) => localStorage.setItem(PENDING + queryOf(login), "");

export const isLoggingOut = (login) => localStorage.getItem(PENDING + queryOf(login)) !== null;

// Tells the service of the recorded logouts. Those that fail remain for the next call.
export async function completeLogouts() {
  for (const name of Object.keys(localStorage).filter((each) => each.startsWith(PENDING))) {
    await call("POST", "logout", name.slice(PENDING.length)).then(() => localStorage.removeItem(name), console.warn);
  }
}
