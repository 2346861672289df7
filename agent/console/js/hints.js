// Tooltips: the text of `data-hint`, visible as long as its element is hovered or focused.
// In a grid they keep clear of the selected cells.
import { el } from "./dom.js";
import { withCommands } from "./format.js";

const hint = el("div", { class: "hint", role: "tooltip", hidden: true });
document.body.append(hint);

/** @param {any} element */
export function showHint(element) {
  const target = element?.closest?.("[data-hint]");
  hint.hidden = !target;
  if (!target) return;
  hint.replaceChildren(...withCommands(target.dataset.hint));
  const box = target.getBoundingClientRect();
  const size = hint.getBoundingClientRect();
  const left = Math.min(Math.max(8, box.left + box.width / 2 - size.width / 2), innerWidth - size.width - 8);
  const cells = [...(target.closest("[role=grid]")?.querySelectorAll("td[aria-selected]") ?? [])];
  const [from, to] = [cells[0], cells.at(-1)].map((cell) => cell?.getBoundingClientRect());
  const covers = (/** @type {number} */ top) =>
    from && to && top < to.bottom && top + size.height > from.top && left < to.right && left + size.width > from.left;
  const places = [box.top - size.height - 6, box.bottom + 6, ...(to ? [to.bottom + 6] : [])];
  const top = places.find((one) => one > 4 && !covers(one));
  if (top === undefined) hideHint();
  else hint.style.transform = `translate(${Math.round(left)}px, ${Math.round(top)}px)`;
}
export const hideHint = () => {
  hint.hidden = true;
};

addEventListener("pointerover", (event) => showHint(event.target));
addEventListener("focusin", (event) => {
  const target = /** @type {Element} */ (event.target);
  if (target.matches?.(":focus-visible")) showHint(target);
});
addEventListener("scroll", hideHint, true);
addEventListener("keydown", (event) => {
  if (event.key === "Escape") hideHint();
});
