// The browser's part of `cargo xtask bench web`. Prints its samples as a JSON list of lists.
//
//     node measure.js first-rows ROUNDS MASTER…   milliseconds for each master
//     node measure.js heap SECONDS MASTER         bytes of the heap, and messages received so far

import { chromium } from "@playwright/test";

const ROW = "tbody tr[aria-rowindex]";
const [mode, amount, ...masters] = process.argv.slice(2);
const browser = await chromium.launch({ executablePath: "/usr/bin/chromium" });
console.log(JSON.stringify(await (mode === "heap" ? heap() : firstRows())));
await browser.close();

async function firstRows() {
  const times = masters.map(() => []);
  for (let round = 0; round < Number(amount); round++) {
    for (const [index, master] of masters.entries()) times[index].push(await timeToRows(master));
  }
  return times;
}

/** Returns the time from the navigation until the page has a row, with an empty cache. */
async function timeToRows(master) {
  const page = await browser.newPage();
  await page.addInitScript((row) => {
    new MutationObserver(() => {
      if (document.querySelector(row)) window.firstRowsAt ??= performance.now();
    }).observe(document, { childList: true, subtree: true });
  }, ROW);
  await page.goto(`http://${master}/ui/tasks`);
  await page.locator(ROW).first().waitFor();
  const time = await page.evaluate(() => window.firstRowsAt);
  await page.close();
  return time;
}

/** Samples the heap every second, including its garbage. Every fifth second shows other rows. */
async function heap() {
  const page = await browser.newPage();
  const [bytes, messages] = [[], []];
  let received = 0;
  page.on("websocket", (socket) => socket.on("framereceived", () => received++));
  const session = await page.context().newCDPSession(page);
  await page.goto(`http://${masters[0]}/ui/tasks`);
  const end = Date.now() + 1000 * Number(amount);
  while (Date.now() < end) {
    const position = bytes.length % 5 === 4 ? Math.random() : 0;
    await page
      .locator(".window-table")
      .evaluate((list, position) => list.scrollTo(0, position * list.scrollHeight), position);
    await page.waitForTimeout(1000);
    const usage = await session.send("Runtime.getHeapUsage");
    bytes.push(usage.usedSize + usage.embedderHeapUsedSize + usage.backingStorageSize);
    messages.push(received);
  }
  return [bytes, messages];
}
