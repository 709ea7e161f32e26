//! The report as one HTML page, without scripts or external files.

use super::impact::{Impact, Route};
use super::report::{Report, Round, name, seconds};
use super::traffic::PERIOD;

const SECOND: u64 = 1_000_000_000;
/// The plot within a timeline, which is 1,000 units wide.
const LEFT: f64 = 80.0;
const WIDTH: f64 = 710.0;
const TOP: usize = 22;
const LANE: usize = 20;

fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

/// Renders the page.
pub fn render(report: &Report) -> String {
    let (class, verdict) = match report.verdict() {
        Ok(()) => ("ok", "Passed".to_owned()),
        Err(error) => ("bad", format!("Failed: {error}")),
    };
    let mut page = format!(
        "<!doctype html>\n<html lang=en><meta charset=utf-8><meta name=viewport content='width=device-width'>\n\
         <title>Barque drill</title><style>{}</style>\n<h1>Barque drill</h1>\n\
         <div class='verdict {class}'><p><strong>{}</strong><p>{}</div>\n",
        include_str!("page.css"),
        escape(&verdict),
        escape(report.findings().trim()).replace('\n', "<br>"),
    );
    let rows = report.traffic_rows();
    if !rows.is_empty() {
        page += &format!(
            "<h2>Application</h2><p class=hint>One request every {PERIOD:?} through each route, with a timeout of \
             {:?}. Times are the median / worst of all rounds.</p>\n",
            report.request_timeout
        );
        page +=
            &table(["Fault", "Through", "Failed requests", "Longest outage", "Last failure", "Full strength"], &rows);
    }
    let rows = report.stateful_rows();
    if !rows.is_empty() {
        page += "<h2>Stateful writer</h2><p class=hint>The longest time without an acknowledged append, \
            median / worst of all rounds.</p>\n";
        page += &table(["Fault", "Write gap"], &rows);
    }
    page += "<h2>Control plane</h2><p class=hint>Time until the next success, median / 99th percentile.</p>\n";
    page += &table(["Fault", "Rounds", "Write", "Read", "Watch", "New leader (median)"], &report.api_rows());
    page += "<h2>Timeline</h2><p class=hint>Seconds since the fault. Point at a failure for its cause.\
        <span class='key ok'></span>working<span class='key bad'></span>failing\
        <span class='key low'></span>replicas missing</p>\n";
    // The rounds of a fault share a scale.
    for rounds in report.rounds.chunk_by(|left, right| left.fault == right.fault) {
        let span = rounds.iter().map(|round| round.impact.end.saturating_sub(round.impact.hit)).max().unwrap_or(0);
        for round in rounds {
            let (fault, victims) = (name(round.fault), escape(&round.victims.join(", ")));
            page += &format!("<h3>{fault} <span class=hint>round {}: {victims}</span></h3>\n", round.number);
            page += &timeline(round, span.max(SECOND));
        }
    }
    page + "</html>\n"
}

fn table<const COLUMNS: usize>(head: [&str; COLUMNS], rows: &[[String; COLUMNS]]) -> String {
    let mut html = format!("<div class=scroll><table><tr><th>{}\n", head.join("<th>"));
    for row in rows {
        html += &format!("<tr><td>{}\n", row.each_ref().map(|cell| escape(cell)).join("<td>"));
    }
    html + "</table></div>\n"
}

fn timeline(round: &Round, span: u64) -> String {
    let impact = &round.impact;
    let mut plot = Plot { impact, span, lanes: 0, shapes: String::new() };
    let resumed = round.write_gap.map_or("did not resume".to_owned(), |gap| format!("resumed after {}", seconds(gap)));
    plot.lane("API writes", &resumed);
    plot.bar("bad", impact.hit, round.write_gap.map_or(impact.end, |gap| impact.hit + gap), &resumed);
    for route in Route::ALL {
        let Some(figures) = impact.figures(route) else { continue };
        plot.lane(route.label(), &format!("{} of {} failed", figures.failed, figures.requests));
        for (first, end) in impact.outages(route) {
            let (at, cause) = (seconds(first.sent.saturating_sub(impact.hit)), first.failure.as_deref().unwrap_or(""));
            plot.bar("bad", first.sent, end, &format!("{at}: {cause}"));
        }
    }
    if impact.wanted > 0 {
        plot.lane("replicas", &round.strength());
        let ends = impact.ready.iter().skip(1).map(|(at, _)| *at).chain([impact.end]);
        for (&(from, count), to) in impact.ready.iter().zip(ends).filter(|((_, count), _)| *count < impact.wanted) {
            plot.bar("low", from, to, &format!("{count} of {} ready", impact.wanted));
        }
    }
    plot.finish()
}

/// An SVG of lanes over the time from the fault until `span` after it.
struct Plot<'a> {
    impact: &'a Impact,
    span: u64,
    lanes: usize,
    shapes: String,
}

impl Plot<'_> {
    fn x(&self, time: u64) -> f64 {
        let share = time.saturating_sub(self.impact.hit) as f64 / self.span as f64;
        LEFT + WIDTH * share.min(1.0)
    }

    fn lane(&mut self, label: &str, summary: &str) {
        let (right, y) = (LEFT + WIDTH + 12.0, TOP + self.lanes * LANE + 12);
        self.shapes += &format!("<text y='{y}'>{label}</text><text x='{right}' y='{y}'>{summary}</text>");
        self.lanes += 1;
        self.bar("ok", self.impact.hit, self.impact.end, summary);
    }

    /// Draws on the newest lane.
    fn bar(&mut self, class: &str, from: u64, to: u64, title: &str) {
        let (x, y) = (self.x(from), TOP + (self.lanes - 1) * LANE);
        let (width, title) = ((self.x(to) - x).max(1.0), escape(title));
        self.shapes += &format!(
            "<rect class={class} x='{x:.1}' y='{y}' width='{width:.1}' height='15'><title>{title}</title></rect>\n"
        );
    }

    fn finish(self) -> String {
        let bottom = TOP + self.lanes * LANE;
        let mut svg = format!("<div class=scroll><svg viewBox='0 0 1000 {}'>", bottom + LANE);
        let last = self.span / SECOND;
        let step = [1, 2, 5, 10, 30, 60].into_iter().find(|step| last / step <= 12).unwrap_or(last / 10);
        for second in (0..=last).step_by(step as usize) {
            let (x, y) = (self.x(self.impact.hit + second * SECOND), bottom + 13);
            svg += &format!("<line x1='{x:.1}' x2='{x:.1}' y1='{TOP}' y2='{bottom}'/>");
            svg += &format!("<text class=tick x='{x:.1}' y='{y}'>{second}</text>");
        }
        svg += &self.shapes;
        for (time, label, anchor, dx) in
            [(self.impact.hit, "fault", "end", -4), (self.impact.healed, "repair", "start", 4)]
        {
            let x = self.x(time);
            svg += &format!("<line class=event x1='{x:.1}' x2='{x:.1}' y1='6' y2='{bottom}'/>");
            svg += &format!("<text x='{x:.1}' dx='{dx}' y='16' text-anchor={anchor}>{label}</text>");
        }
        svg + "</svg></div>\n"
    }
}
