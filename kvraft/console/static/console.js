// Refreshes the elements with `data-live` every 2 seconds while the page is visible. Pages also work without it.
"use strict";

const INTERVAL_MS = 2000;
const STALE_MS = 5000;
const TIMEOUT_MS = 30000;
const POINTS = 60;
const trends = new Map();
const indicator = document.getElementById("live");
let updated = new Date();
let obstacle = "";

async function refresh() {
  const started = new Date();
  try {
    const signal = AbortSignal.timeout(TIMEOUT_MS);
    const response = await fetch(location.href, { headers: { "X-Live": "1" }, signal });
    const page = new DOMParser().parseFromString(await response.text(), "text/html");
    const parts = [...document.querySelectorAll("[data-live]")];
    if (response.status >= 500 && !document.getElementById("error")) {
      obstacle = "the cluster is unavailable";
    } else if (response.redirected || parts.some((part) => !page.getElementById(part.id))) {
      // An error began or ended, or the login expired. No live page is the response to a POST.
      location.reload();
    } else {
      const areCurrent = parts.map((part) => replace(part, page.getElementById(part.id)));
      obstacle = areCurrent.every(Boolean) ? "" : "text is selected";
      if (!obstacle) updated = started;
    }
  } catch {
    obstacle = "the console is unreachable";
  }
  showAge();
}

// Runs on a timer of its own, because a refresh can hang.
function showAge() {
  const isStale = obstacle !== "" || Date.now() - updated > STALE_MS;
  const since = `stale since ${updated.toISOString().slice(11, 19)} UTC`;
  const text = isStale ? `${since}: ${obstacle || "waiting for the console"}` : "live";
  if (indicator.textContent !== text) indicator.textContent = text;
  indicator.className = isStale ? "late" : "current";
  document.body.classList.toggle("stale", isStale);
}

// Returns false if the part stays outdated, so that the selection in it survives.
function replace(part, fresh) {
  draw(fresh);
  if (part.innerHTML === fresh.innerHTML) return true;
  const selection = getSelection();
  if (!selection.isCollapsed && part.contains(selection.anchorNode)) return false;
  const focused = part.contains(document.activeElement) && document.activeElement.getAttribute("href");
  part.replaceWith(fresh);
  if (focused) fresh.querySelector(`[href="${CSS.escape(focused)}"]`)?.focus();
  return true;
}

// Draws a sparkline of the recent values of each number with `data-trend`.
function draw(part) {
  for (const cell of part.querySelectorAll("[data-trend]")) {
    const values = trends.get(cell.dataset.trend) ?? [];
    trends.set(cell.dataset.trend, values);
    values.push(Number.parseFloat(cell.textContent.replaceAll(",", "")) || 0);
    if (values.length > POINTS) values.shift();
    const top = Math.max(...values, 10);
    const first = POINTS - values.length;
    const points = values.map((value, at) => `${first + at},${14 - (13 * value) / top}`);
    const picture = document.createElementNS("http://www.w3.org/2000/svg", "svg");
    const line = document.createElementNS("http://www.w3.org/2000/svg", "polyline");
    picture.setAttribute("class", "trend");
    picture.setAttribute("aria-hidden", "true");
    line.setAttribute("points", points.join(" "));
    picture.append(line);
    cell.prepend(picture);
  }
}

async function live() {
  if (!document.hidden) await refresh();
  setTimeout(live, INTERVAL_MS);
}

if (document.querySelector("[data-live]")) {
  setTimeout(live, INTERVAL_MS);
  setInterval(showAge, INTERVAL_MS / 4);
}

// After Back, a browser may show a page from its memory, although the login or the preview has ended.
addEventListener("pageshow", (event) => {
  if (event.persisted && !document.querySelector("textarea")) location.reload();
});
