// Headless Chromium, and what the tests check of every page.
const assert = require("node:assert/strict");
const { chromium } = require("playwright-core");
const { waitFor } = require("./cluster.js");

function launch() {
  const args = ["--disable-gpu", "--disable-quic", "--disable-background-networking", "--disable-component-update"];
  return chromium.launch({ executablePath: process.env.CHROMIUM, args });
}

const tile = title => `.tile:has(h2:text-is("${title}"))`;

// Waits until the text of an element matches.
function shows(page, selector, pattern) {
  return waitFor(`${pattern} in ${selector}`, async () => {
    assert.match(await page.locator(selector).innerText({ timeout: 1000 }), pattern);
    return true;
  });
}

// Returns the elements that reach beyond 390 px or lack contrast, light and dark.
async function layoutFaults(page) {
  const usual = page.viewportSize(), backgrounds = new Set(), found = [];
  await page.setViewportSize({ width: 390, height: 800 });
  for (const colorScheme of ["dark", "light"]) {
    await page.emulateMedia({ colorScheme });
    const { background, faults } = await page.evaluate(() => {
      const luminance = colour => colour.match(/\d+/g).slice(0, 3).map(part => ((part / 255 + 0.055) / 1.055) ** 2.4)
        .reduce((sum, part, place) => sum + part * [0.2126, 0.7152, 0.0722][place], 0.05);
      const background = luminance(getComputedStyle(document.querySelector(".card")).backgroundColor);
      const isFaint = element => Math.abs(Math.log(luminance(getComputedStyle(element).color) / background)) < Math.log(4.5);
      const all = [...document.querySelectorAll("body *:not(svg *)")];
      return { background, faults: all.filter(it => it.getBoundingClientRect().right > 390 || isFaint(it)).map(it => it.outerHTML) };
    });
    found.push(...faults);
    backgrounds.add(background);
  }
  await page.setViewportSize(usual);
  return backgrounds.size === 2 ? found : ["the dark page is like the light one"];
}

// Returns the cells of the members and the shards that take more than three lines, or reach beyond their card.
async function squeezedCells(page) {
  const usual = page.viewportSize(), found = [];
  for (const width of [901, 960, 1024, 1201, 1280]) {
    await page.setViewportSize({ width, height: 800 });
    const cells = await page.evaluate(() => [...document.querySelectorAll(".wide td")].filter(cell => {
      const text = document.createRange();
      text.selectNodeContents(cell);
      const { height, right } = text.getBoundingClientRect();
      return height > 3 * parseFloat(getComputedStyle(cell).lineHeight) || right > cell.closest(".card").getBoundingClientRect().right;
    }).map(cell => cell.textContent));
    found.push(...cells.map(cell => `${cell} at ${width} px`));
  }
  await page.setViewportSize(usual);
  return found;
}

// Waits until the text of an element has changed.
async function changes(page, selector) {
  const text = () => page.locator(selector).innerText(), before = await text();
  await waitFor(`a change of ${selector}`, async () => await text() !== before);
}

module.exports = { changes, launch, layoutFaults, shows, squeezedCells, tile };
