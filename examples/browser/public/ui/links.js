// Finds the http and https URLs in a text. No other scheme becomes a link.

import { h } from "./dom.js";

// Invisible characters end a URL, because they could make it look like another.
const URL_PATTERN = /(\bhttps?:\/\/[^\s<>"\p{C}]+)/iu;
const PUNCTUATION = ".,:;!?'’”…";
const OPENING = { ")": "(", "]": "[" };

export const externalLink = (description, href, ...children) =>
  h(description, { href, target: "_blank", rel: "noreferrer" }, ...children);

// Returns strings and <a> elements that together have exactly the given text.
export function withLinks(text) {
  return text.split(URL_PATTERN).flatMap((part, index) => {
    const url = index % 2 ? withoutPunctuation(part) : "";
    return URL.canParse(url) ? [externalLink("a", url, url), part.slice(url.length)] : part;
  });
}

// Punctuation at the end belongs to the sentence, unless it closes a bracket of the URL.
function withoutPunctuation(url) {
  const count = (character) => url.split(character).length - 1;
  const unmatched = Object.fromEntries(Object.entries(OPENING).map(([close, open]) => [close, count(close) - count(open)]));
  let end = url.length;
  while (PUNCTUATION.includes(url[end - 1]) || unmatched[url[end - 1]]-- > 0) end--;
  return url.slice(0, end);
}
