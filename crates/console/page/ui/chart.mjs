// Bar charts. Horizontal positions are percentages, so the text keeps its size at any width.

import { h, svg } from "./dom.mjs";
import { number } from "./format.mjs";
import { toneOf } from "./widgets.mjs";

const TOP = 10;
const BOTTOM = 130;
const LABELS_MAX = 6;
const BAR_PERCENT_MAX = 6;

/**
 * @param {string} title
 * @param {{ label: string, parts: Record<string, number>, isIncomplete?: boolean }[]} bars
 * @param {(value: number) => string} format
 * @param {object} options
 * @param {string} [options.summary] stands below the title, and tells a screen reader what the bars show
 * @param {Record<string, import("./widgets.mjs").Tone>} [options.tones] a fixed legend, for a chart that changes
 * @param {boolean} [options.isStacked] otherwise, each part starts at 0 and covers the earlier parts
 * @param {number} [options.labelsMax]
 */
export function barChart(title, bars, format = number, options = {}) {
  const { summary, tones, isStacked = true, labelsMax = LABELS_MAX } = options;
  const heights = bars.flatMap(({ parts }) =>
    isStacked ? Object.values(parts).reduce((sum, value) => sum + value, 0) : Object.values(parts),
  );
  const highest = Math.max(2, ...heights);
  const step = 2 * 10 ** Math.floor(Math.log10(highest / 2));
  const top = Math.ceil(highest / step) * step;
  const scale = (BOTTOM - TOP) / top;
  const slot = 100 / bars.length;
  const width = Math.min(slot * 0.7, BAR_PERCENT_MAX);

  const grid = [0, top / 2, top].map((value) => {
    const y = BOTTOM - value * scale;
    return [
      svg("line", { x2: "100%", y1: y, y2: y }),
      svg("text", { x: -8, y: y + 4, "text-anchor": "end" }, format(value)),
    ];
  });
  const columns = bars.map(({ label, parts, isIncomplete }, index) => {
    const middle = (index + 0.5) * slot;
    const hasLabel = (bars.length - 1 - index) % Math.ceil(bars.length / labelsMax) === 0;
    let y = BOTTOM;
    return [
      isIncomplete &&
        svg("rect", { class: "incomplete", x: `${index * slot}%`, width: `${slot}%`, y: TOP, height: BOTTOM - TOP }),
      Object.entries(parts).map(([name, value]) => {
        // A single denial among thousands of requests stays visible.
        const height = Math.max(value * scale, 2);
        y = (isStacked ? y : BOTTOM) - height;
        const tone = tones?.[name] ?? toneOf(name);
        const shape = { class: tone, x: `${middle - width / 2}%`, width: `${width}%`, y, height, rx: 1.5 };
        return svg("rect", shape, svg("title", {}, `${label}: ${format(value)} (${name})`));
      }),
      hasLabel && svg("text", { x: `${middle}%`, y: BOTTOM + 18, "text-anchor": "middle" }, label),
    ];
  });
  const names = tones ? Object.keys(tones) : [...new Set(bars.flatMap((bar) => Object.keys(bar.parts)))];
  const legend = names.map((name) => h(`span.legend.${tones?.[name] ?? toneOf(name)}`, {}, name));
  const caption = [h("span.muted", {}, title), summary && h("strong", {}, summary)];
  const description = summary ? `${title}: ${summary}` : title;
  return h(
    "figure.chart",
    {},
    h("figcaption.heading", {}, caption, h("span.row", {}, legend)),
    svg("svg", { role: "img", "aria-label": description, height: BOTTOM + 24 }, grid, columns),
  );
}
