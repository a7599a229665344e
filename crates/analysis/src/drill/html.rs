//! The HTML report: a single file with an inline SVG plot, and without scripts or links.

use super::report::{Report, SAMPLE_MS};
use crate::html::{Badge, begin_page, render_section};
use crate::table::Table;
use crate::text::escape_html;

/// The layout of the plot, in pixels.
const LEFT: f64 = 170.0;
const WIDTH: f64 = 720.0;
const TOP: f64 = 10.0;
const DECADE_HEIGHT: f64 = 50.0;
const ROW_HEIGHT: f64 = 22.0;
/// The latency axis goes from 1 ms to 10 s.
const DECADES: [&str; 5] = ["1 ms", "10 ms", "100 ms", "1 s", "10 s"];

/// The report as a web page.
pub fn render(report: &Report) -> String {
    let title = format!("Conclave {} drill in {}", report.kind, report.origin.domain);
    let verdict = report.verdict.as_str();
    let mut page = begin_page(&title, Some(Badge { class: verdict, text: verdict }));
    for finding in &report.findings {
        page += &format!("<p class=\"{verdict}\">{}</p>\n", escape_html(finding));
    }
    let facts = report.facts().map(|(name, value)| [name.to_owned(), value]);
    page += &render_section(&Table::without_header("Result", facts), usize::MAX);
    if !report.spans.is_empty() || !report.slowest_calls_ms.is_empty() {
        page += &format!("<h2>Timeline</h2>\n{}", plot(report));
    }
    let events = report.events.iter();
    let events = events.map(|it| [format!("{:.1} s", it.at_ms as f64 / 1000.0), it.text.clone()]);
    let tables = [
        Table::new("Latency of the canary", Report::LATENCY_COLUMNS, report.latency_rows()),
        Table::without_header("Events", events),
        Table::new("Preflight", Report::CHECK_COLUMNS, report.check_rows()),
    ];
    page.extend(tables.iter().map(|table| render_section(table, usize::MAX)));
    page + "</html>\n"
}

/// Draws the slowest call of each interval on a logarithmic axis, and a row for each span.
fn plot(report: &Report) -> String {
    let ends = report.slowest_calls_ms.iter().map(|(at_ms, _)| at_ms + SAMPLE_MS);
    let end_ms = ends.chain(report.spans.iter().map(|span| span.to_ms)).max().unwrap_or(0).max(1);
    let x = |ms: u64| LEFT + WIDTH * ms as f64 / end_ms as f64;
    let decades = if report.slowest_calls_ms.is_empty() { 0.0 } else { DECADES.len() as f64 - 1.0 };
    let base = TOP + decades * DECADE_HEIGHT;
    let y = |ms: u64| base - DECADE_HEIGHT * (ms.max(1) as f64).log10().min(decades);
    let mut shapes = Vec::new();
    if decades > 0.0 {
        for (power, label) in (0..).zip(DECADES) {
            let y = y(10_u64.pow(power));
            shapes.push(rectangle(LEFT, y, WIDTH, 1.0, "#ddd"));
            shapes.push(text(LEFT - 8.0, y + 4.0, "end", label));
        }
        shapes.push(text(0.0, (TOP + base) / 2.0 + 4.0, "start", "slowest call"));
        for &(at_ms, ms) in &report.slowest_calls_ms {
            let width = (x(SAMPLE_MS) - LEFT) * 0.8;
            shapes.push(rectangle(x(at_ms), y(ms), width, base - y(ms), "#2f6fb0"));
        }
        let target = y(report.rto_target_ms);
        shapes.push(rectangle(LEFT, target, WIDTH, 1.0, "#b3261e"));
        shapes.push(text(LEFT + WIDTH, target - 4.0, "end", "RTO target"));
    }
    let mut row = base + 10.0;
    for span in &report.spans {
        let width = (x(span.to_ms) - x(span.from_ms)).max(1.0);
        shapes.push(rectangle(x(span.from_ms), row, width, ROW_HEIGHT - 6.0, "#e08a2e"));
        shapes.push(text(LEFT - 8.0, row + 12.0, "end", &span.label));
        row += ROW_HEIGHT;
    }
    shapes.push(rectangle(LEFT, row, WIDTH, 1.0, "#222"));
    for second in (0..=end_ms / 1000).step_by(end_ms.div_ceil(12_000) as usize) {
        shapes.push(rectangle(x(second * 1000), row, 1.0, 5.0, "#222"));
        shapes.push(text(x(second * 1000), row + 18.0, "middle", &format!("{second} s")));
    }
    format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {} {}\" font-size=\"12\" \
         font-family=\"sans-serif\">\n{}\n</svg>\n",
        LEFT + WIDTH + 20.0,
        row + 26.0,
        shapes.join("\n")
    )
}

fn rectangle(x: f64, y: f64, width: f64, height: f64, fill: &str) -> String {
    format!(
        r#"<rect x="{x:.1}" y="{y:.1}" width="{width:.1}" height="{height:.1}" fill="{fill}"/>"#
    )
}

fn text(x: f64, y: f64, anchor: &str, text: &str) -> String {
    format!(r#"<text x="{x:.1}" y="{y:.1}" text-anchor="{anchor}">{}</text>"#, escape_html(text))
}

#[cfg(test)]
mod tests {
    use super::super::report::{Check, Event, Origin, Span, Target};
    use super::*;

    #[test]
    fn text_from_nodes_cannot_add_markup() {
        let hostile = || "<script>&".to_owned();
        let report = Report {
            origin: Origin {
                principal: hostile(),
                domain: hostile(),
                version: hostile(),
                ..Origin::default()
            },
            scope: Some(hostile()),
            findings: vec![hostile()],
            targets: vec![Target { name: hostile(), fault: hostile() }],
            checks: vec![Check { name: hostile(), passed: true, detail: hostile() }],
            events: vec![Event { at_ms: 0, text: hostile() }],
            spans: vec![Span { label: hostile(), from_ms: 0, to_ms: 0 }],
            ..Report::default()
        };
        let page = render(&report);
        assert!(!page.contains("<script") && page.contains("&lt;script&gt;&amp;"), "{page}");
    }
}
