// The browser of the tests of the UI, and what is asked of every page.

import assert from "node:assert/strict";
import { join } from "node:path";
import { after, afterEach, before, beforeEach } from "node:test";

import { chromium, firefox } from "playwright-core";

import { until } from "./cluster.mjs";

export const PATIENCE_MS = 20_000;

/** What pages have complained about. */
export const complaints = [];

let browser;

/** Chromium, or with KVORUM_BROWSER=firefox a stock Firefox, which is driven by WebDriver BiDi. */
export async function launch() {
  browser = process.env.KVORUM_BROWSER === "firefox"
    ? await firefox.launch({ channel: "moz-firefox", executablePath: process.env.FIREFOX ?? "/usr/bin/firefox-esr" })
    : await chromium.launch({ executablePath: process.env.CHROMIUM ?? "/usr/bin/chromium", args: ["--no-sandbox"] });
}

export async function close() {
  await browser?.close();
}

/** Runs a cluster and a browser around the tests of a file, and hands `ready` a page first. */
export function withBrowser(cluster, ready) {
  before(async () => {
    await cluster.start();
    await launch();
    await ready(await open());
  });
  after(async () => {
    await close();
    await cluster.stop();
  });
}

/** The same, but hands `ready` a new page before each test, so that the tests can run alone. `prepare` runs once. */
export function withFreshPages(cluster, ready, prepare) {
  let page;
  withBrowser(cluster, async (first) => {
    await first.close();
    await prepare();
  });
  beforeEach(async () => ready((page = await open())));
  afterEach(() => page.close());
}

export async function open(options = {}) {
  const opened = await browser.newPage({ viewport: { width: 1280, height: 800 }, ...options });
  opened.setDefaultTimeout(PATIENCE_MS);
  opened.on("pageerror", (error) => complaints.push(error.message));
  opened.on("console", (message) => {
    // What a page asked for and did not get is told by the page; everything else is a fault of it.
    const expected = message.text().startsWith("Failed to load resource");
    if (message.type() === "error" && !expected) complaints.push(message.text());
  });
  return opened;
}

/** Saves a screenshot in the directory KVORUM_SHOTS, if that is set. */
export async function shoot(page, name) {
  const directory = process.env.KVORUM_SHOTS;
  if (directory) await page.screenshot({ path: join(directory, `${name}.png`), fullPage: true });
}

/** What is wrong with the layout. It runs in the page. */
function layoutFaults() {
  const width = document.documentElement.clientWidth;
  const faults = document.documentElement.scrollWidth > width ? ["the page scrolls sideways"] : [];
  for (const control of document.querySelectorAll("nav a, button, .button, select, input")) {
    const { left, right } = control.getBoundingClientRect();
    if (left < 0 || right > width + 1) faults.push(`${control.textContent || control.tagName} is off the screen`);
  }
  for (const cell of document.querySelectorAll("td, th")) {
    const texts = document.createTreeWalker(cell, NodeFilter.SHOW_TEXT);
    while (texts.nextNode()) {
      const text = texts.currentNode;
      // Keys, values and commands have any length, and may break anywhere.
      if (text.parentElement.closest("pre, code:not(.word)")) continue;
      for (const { 0: word, index } of text.data.matchAll(/\w{2,20}/g)) {
        const range = new Range();
        range.setStart(text, index);
        range.setEnd(text, index + word.length);
        if (new Set([...range.getClientRects()].map(({ top }) => top)).size > 1) faults.push(`${word} is broken`);
      }
    }
  }
  return faults;
}

/** Waits until the layout has no fault: tables adapt one frame after a change of size. */
export async function fits(page, name) {
  const faults = () => page.evaluate(layoutFaults);
  await until(name, PATIENCE_MS, async () => (await faults()).length === 0).catch(async () => {
    assert.deepEqual(await faults(), [], `${name} at ${page.viewportSize().width} px`);
  });
}

const WIDTHS = [1400, 1190, 1010, 965, 900, 861, 700, 375, 320];
const SHOT_WIDTHS = [1400, 900, 375];

/**
 * Checks pages at many widths, and saves screenshots in both themes. A page is a name, an address and a selector
 * of the content that loads last: a change of the fragment is no page load, so there is no load event to wait for.
 */
export async function onEveryScreen(pages, { first = async () => {}, last = async () => {} } = {}) {
  const screen = await open();
  await first(screen);
  for (const [name, address, content] of pages) {
    await screen.setViewportSize({ width: WIDTHS[0], height: 800 });
    await screen.goto(address);
    await screen.locator(`main ${content}:visible`).first().waitFor();
    for (const width of WIDTHS) {
      await screen.setViewportSize({ width, height: 800 });
      await fits(screen, name);
      for (const colorScheme of process.env.KVORUM_SHOTS && SHOT_WIDTHS.includes(width) ? ["light", "dark"] : []) {
        await screen.emulateMedia({ colorScheme });
        await shoot(screen, `${name}-${width}-${colorScheme}`);
      }
    }
  }
  await last(screen);
  await screen.close();
}
