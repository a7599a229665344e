// Queries the index of a built book with the book's own library and options, as its search box does.
// Each alert and each code of `doctor` must lead to its remedy, and no hint for tests may be found.

import assert from "node:assert/strict";
import { readdirSync, readFileSync } from "node:fs";
import vm from "node:vm";

// The results that a reader sees without scrolling.
const RANK_MAX = 3;
const REMEDIES = "guides/troubleshooting.html#";
const NAME = /^(Conclave[A-Z]\w+|[a-z]+(-[a-z]+)*)$/;

const book = process.argv[2];
const browser = vm.createContext({ search: {} });
browser.window = browser;
for (const prefix of ["elasticlunr", "searchindex"]) {
  const file = readdirSync(book).find((name) => name.startsWith(prefix));
  vm.runInContext(readFileSync(`${book}/${file}`, "utf8"), browser);
}
const { doc_urls: urls, search_options: options, index: stored } = browser.search;
const index = browser.elasticlunr.Index.load(stored);

const buried = [];
let count = 0;
for (const { id, title, body } of Object.values(stored.documentStore.docs)) {
  assert(!body.includes("for the test:"), `${urls[id]} shows a hint for tests`);
  const names = title.split(", ");
  if (!urls[id].startsWith(REMEDIES) || !names.every((name) => NAME.test(name))) continue;
  for (const name of names) {
    const first = index.search(name, options).slice(0, RANK_MAX);
    if (!first.some((result) => result.ref === id)) buried.push(`${name}: ${first.map((result) => urls[result.ref])}`);
    count += 1;
  }
}
assert(count > 100, `the troubleshooting page has headings for only ${count} alerts and codes`);
assert.deepEqual(buried, [], "the search puts other sections before these remedies");
console.log(`The book's search finds the remedies of ${count} alerts and codes.`);
