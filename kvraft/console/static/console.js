// Fetches the page again every two seconds while somebody looks at it, and puts in the parts that change: those
// with `data-live`. Without it a page shows how things were when it was loaded.
"use strict";

const PAUSE_MS = 2000;
const POINTS = 60;
const trends = new Map();

async function refresh() {
  const told = document.getElementById("live");
  try {
    const response = await fetch(location.href, { headers: { "X-Live": "1" } });
    const page = new DOMParser().parseFromString(await response.text(), "text/html");
    const parts = [...document.querySelectorAll("[data-live]")];
    if (response.redirected || parts.some((part) => !page.getElementById(part.id))) {
      location.reload(); // it is another page now: an error, its end, or the login
      return;
    }
    for (const part of parts) exchange(part, page.getElementById(part.id));
    told.textContent = "live";
    told.classList.remove("late");
  } catch {
    told.textContent = "console unreachable";
    told.classList.add("late");
  }
}

function exchange(part, fresh) {
  draw(fresh);
  const chosen = getSelection();
  const isRead = !chosen.isCollapsed && part.contains(chosen.anchorNode);
  if (isRead || part.innerHTML === fresh.innerHTML) return;
  const focused = part.contains(document.activeElement) && document.activeElement.getAttribute("href");
  part.replaceWith(fresh);
  if (focused) fresh.querySelector(`[href="${CSS.escape(focused)}"]`)?.focus();
}

// A line for each number with `data-trend`, from what it was since the page was loaded.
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
  setTimeout(live, PAUSE_MS);
}

if (document.querySelector("[data-live]")) setTimeout(live, PAUSE_MS);
