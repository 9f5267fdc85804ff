// Refreshes the elements with `data-live` every 2 seconds while the page is visible. Pages also work without it.
"use strict";

const INTERVAL_MS = 2000;
const POINTS = 60;
const trends = new Map();

async function refresh() {
  const indicator = document.getElementById("live");
  try {
    const response = await fetch(location.href, { headers: { "X-Live": "1" } });
    const page = new DOMParser().parseFromString(await response.text(), "text/html");
    const parts = [...document.querySelectorAll("[data-live]")];
    if (response.redirected || parts.some((part) => !page.getElementById(part.id))) {
      location.reload(); // the page has changed: an error began or ended, or the session expired
      return;
    }
    for (const part of parts) replace(part, page.getElementById(part.id));
    indicator.textContent = "live";
    indicator.classList.remove("late");
  } catch {
    indicator.textContent = "console unreachable";
    indicator.classList.add("late");
  }
}

function replace(part, fresh) {
  draw(fresh);
  const selection = getSelection();
  const hasSelection = !selection.isCollapsed && part.contains(selection.anchorNode);
  if (hasSelection || part.innerHTML === fresh.innerHTML) return;
  const focused = part.contains(document.activeElement) && document.activeElement.getAttribute("href");
  part.replaceWith(fresh);
  if (focused) fresh.querySelector(`[href="${CSS.escape(focused)}"]`)?.focus();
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

if (document.querySelector("[data-live]")) setTimeout(live, INTERVAL_MS);
