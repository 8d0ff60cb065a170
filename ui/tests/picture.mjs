// Takes the README's picture, of `kvorum dev` under load: node ui/tests/picture.mjs BINARY

import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { createInterface } from "node:readline";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";

import { close, launch, open } from "./browser.mjs";

const PICTURE = fileURLToPath(new URL("../../docs/pictures/ui.png", import.meta.url));
const RATES = [1000, 3000, 2000];
const STEP_S = 19;

const binary = process.argv[2] ?? "kvorum";
const dev = spawn(binary, ["dev", "--ephemeral", "--auto-ports", "--base-port-offset=700", "--output=json"], { stdio: ["ignore", "pipe", "inherit"] });
const exited = once(dev, "exit");
try {
  const nodes = await new Promise((resolve, reject) => {
    createInterface(dev.stdout).on("line", (line) => {
      const { event, nodes } = JSON.parse(line);
      if (event === "ready") resolve(nodes);
    });
    exited.then(() => reject(new Error("kvorum dev did not start")), reject);
  });
  await launch();
  const page = await open({ viewport: { width: 1100, height: 800 } });
  await page.goto(`http://${nodes[0].http}/ui/`);
  const endpoint = nodes.map((node) => node.resp).join(",");
  for (const rate of RATES) {
    const flags = [`--endpoint=${endpoint}`, `--rate=${rate}`, `--duration=${STEP_S}s`, "--read-share=70", "--no-load"];
    await promisify(execFile)(binary, ["bench", ...flags]);
  }
  await page.locator("h1.good").waitFor();
  const cards = await page.locator(".cards").boundingBox();
  await page.screenshot({ path: PICTURE, fullPage: true, clip: { x: 0, y: 0, width: 1100, height: cards.y + cards.height + 20 } });
} finally {
  dev.kill("SIGINT");
  await close();
  await exited;
}
