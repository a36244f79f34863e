// DOM helpers that the panels share.
/* exported byId, actionButton, render, clientName */

/**
 * @param {string} id
 * @returns {HTMLElement}
 */
function byId(id) {
  const element = document.getElementById(id);
  if (!element) throw new Error(`the page has no element #${id}`);
  return element;
}

/**
 * @param {string} label
 * @param {() => void} onclick
 * @param {object} [properties]
 * @returns {HTMLButtonElement}
 */
function actionButton(label, onclick, properties = {}) {
  return make('button', { type: 'button', onclick, ...properties }, label);
}

/** @type {WeakMap<Element, string>} */
const renderedState = new WeakMap();

/**
 * Replaces the children of `box` if `state` has changed. The keyboard focus stays inside the box.
 * @param {HTMLElement} box
 * @param {unknown} state All data that the children depend on.
 * @param {() => (Node | string)[]} children
 */
function render(box, state, children) {
  const key = JSON.stringify(state);
  if (renderedState.get(box) === key) return;
  renderedState.set(box, key);
  const focused = [...box.querySelectorAll('button')].findIndex((button) => button === document.activeElement);
  box.replaceChildren(...children());
  const buttons = box.querySelectorAll('button');
  if (focused >= 0) (buttons[focused] ?? buttons[0])?.focus();
}

/**
 * @param {number} process A process or owner number, which changes when the client restarts.
 * @returns {string}
 */
function clientName(process) {
  return `client ${process % PROCESS_STEP}`;
}
