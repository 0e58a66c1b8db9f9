// Changes the page in place, so that a refresh keeps the focus, the selection and the scroll position.

// Rows with a key keep their element when other rows come or go.
const identity = node => `${node.nodeName} ${node.dataset?.key ?? ""}`;

function patchAttributes(shown, wanted) {
  for (const name of shown.getAttributeNames().filter(name => !wanted.hasAttribute(name))) shown.removeAttribute(name);
  for (const { name, value } of wanted.attributes) {
    if (shown.getAttribute(name) === value) continue;
    // The content security policy forbids setting the attribute `style`.
    if (name === "style") shown.style.cssText = value;
    else shown.setAttribute(name, value);
  }
}

function patchChildren(parent, wanted) {
  const unused = new Map();
  for (const node of parent.childNodes) unused.set(identity(node), [...unused.get(identity(node)) ?? [], node]);
  const children = wanted.map(node => {
    const shown = unused.get(identity(node))?.shift();
    if (!shown || shown.isEqualNode(node)) return shown ?? node;
    if (shown.nodeType === Node.TEXT_NODE) return Object.assign(shown, { data: node.data });
    patchAttributes(shown, node);
    patchChildren(shown, [...node.childNodes]);
    return shown;
  });
  for (const node of [...unused.values()].flat()) node.remove();
  children.forEach((node, place) => parent.childNodes[place] === node || parent.insertBefore(node, parent.childNodes[place] ?? null));
}

const size = node => node.length ?? node.childNodes.length;

// The two ends of the selection, as [node, offset]. An end of a text stays its end if the text grows.
function selectionEnds() {
  const { anchorNode, anchorOffset, focusNode, focusOffset, isCollapsed } = getSelection();
  const end = (node, offset) => [node, offset > 0 && offset === node.length ? Infinity : offset];
  return isCollapsed ? null : [end(anchorNode, anchorOffset), end(focusNode, focusOffset)];
}

// Gives the element `id` these children, which are nodes or strings. Equal content is left alone, so a
// screen reader stays quiet.
export function show(id, ...children) {
  const focused = document.activeElement, ends = selectionEnds();
  patchChildren(document.getElementById(id), children.map(child => child instanceof Node ? child : new Text(child)));
  // A row that has moved loses both, and a text that has changed loses the selection.
  if (focused !== document.activeElement) focused.focus({ preventScroll: true });
  const isChanged = () => selectionEnds()?.flat().some((part, place) => part !== ends.flat()[place]) ?? true;
  if (ends?.every(([node]) => node.isConnected) && isChanged()) {
    getSelection().setBaseAndExtent(...ends.flatMap(([node, offset]) => [node, Math.min(offset, size(node))]));
  }
}
