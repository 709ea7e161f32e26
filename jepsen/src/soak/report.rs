//! The record of a soak, and its page: each figure plotted over the events. No I/O.

use std::collections::BTreeMap;
use std::ops::Range;

use barque_chaos::history::Violation;
use serde::Serialize;

use super::growth::Series;
use super::plan::Event;
use super::windows::Target;

const WIDTH: u64 = 1000;
const HEIGHT: u64 = 70;
const LABEL_WIDTH: u64 = 10;
const STYLE: &str = "body { font: 15px sans-serif; max-width: 1000px; margin: 2em auto } h3 { margin: 1em 0 .2em }
    rect { fill: #e8edf3; stroke: white } .fault { fill: #f9dcc4 } polyline { fill: none; stroke: #14508c; stroke-width: 2 }
    text { font-size: 10px } td, th { padding: 0 1em 0 0; text-align: left; vertical-align: top }";

#[derive(Debug, Serialize)]
pub struct Record {
    pub event: Event,
    pub seconds: Range<u64>,
    /// Within the event's windows or not.
    pub failed_requests: usize,
    pub messages: Vec<String>,
}

#[derive(Debug, Default, Serialize)]
pub struct Summary {
    pub seed: u64,
    pub events: Vec<Record>,
    pub served: BTreeMap<Target, usize>,
    pub usage: BTreeMap<String, Series>,
    /// Whether the run was long enough to tell growth from a warm-up.
    pub has_judged_growth: bool,
    pub violations: Vec<Violation>,
    /// Why the run was aborted.
    pub broken: Option<String>,
}

fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;")
}

impl Summary {
    fn seconds(&self) -> u64 {
        self.events.last().map_or(0, |last| last.seconds.end)
    }

    fn x(&self, second: u64) -> u64 {
        second * WIDTH / self.seconds().max(1)
    }

    fn plot(&self, name: &str, series: &Series) -> String {
        let most = series.samples.values().copied().max().unwrap_or_default().max(1);
        let mut out = format!("<h3>{} (0 to {most})</h3><svg viewBox='0 -2 {WIDTH} {}'>", escape(name), HEIGHT + 4);
        for Record { event, seconds, .. } in &self.events {
            let (x, width) = (self.x(seconds.start), self.x(seconds.end - seconds.start));
            let (class, name) = (if event.is_fault() { "fault" } else { "" }, event.name());
            out += &format!("<rect class='{class}' x='{x}' width='{width}' height='{HEIGHT}'>");
            out += &format!("<title>{name}</title></rect>");
        }
        let points = series.samples.iter().map(|(at, it)| format!("{},{}", self.x(*at), HEIGHT - it * HEIGHT / most));
        format!("{out}<polyline points='{}'/></svg>", points.collect::<Vec<_>>().join(" "))
    }

    pub fn html(&self, headline: &str) -> String {
        let title = format!("Soak of seed {}: {headline}", self.seed);
        let mut out = format!("<!doctype html><meta charset=utf-8><title>{title}</title><style>{STYLE}</style>");
        out += &format!("<h1>{title}</h1>");
        out.extend(self.violations.iter().map(|it| format!("<p><b>{}</b>: {}", it.kind, escape(&it.detail))));
        out.extend(self.broken.iter().map(|why| format!("<p><b>aborted</b>: {}", escape(why))));
        let (minutes, served) = (self.seconds() / 60, self.served.values().sum::<usize>());
        let (events, violations) = (self.events.len(), self.violations.len());
        out +=
            &format!("<p>Minutes: {minutes}. Events: {events}. Requests served: {served}. Violations: {violations}.");
        if self.broken.is_none() && !self.has_judged_growth {
            out += " The run was too short to judge growth.";
        }
        out += &format!("<p>Each band is an event, and the orange ones are faults.</p><svg viewBox='0 0 {WIDTH} 100'>");
        let has_room = |it: &&Record| self.x(it.seconds.end - it.seconds.start) >= LABEL_WIDTH;
        for Record { event, seconds, .. } in self.events.iter().filter(has_room) {
            let x = self.x(seconds.start.midpoint(seconds.end)) + 3;
            out += &format!("<text transform='translate({x} 100) rotate(-90)'>{}</text>", event.name());
        }
        out += "</svg>";
        out.extend(self.usage.iter().map(|(name, series)| self.plot(name, series)));
        out +=
            "<h2>Events</h2><p>Requests may fail within an event's documented windows. Any other is a violation above.";
        out += "<table><tr><th>second<th>event<th>failed requests<th>messages";
        for Record { event, seconds, failed_requests, messages } in &self.events {
            let messages = escape(&messages.join("; "));
            out += &format!("<tr><td>{}<td>{}<td>{failed_requests}<td>{messages}", seconds.start, event.name());
        }
        out + "</table>"
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_figure_lies_over_its_events_and_messages_stay_text() {
        let record =
            Record { event: Event::CutNode, seconds: 50..100, failed_requests: 0, messages: vec!["<i>".into()] };
        let mut summary = Summary { events: vec![record], ..Summary::default() };
        summary.usage.entry("mounts".into()).or_default().samples = [(50, 10), (100, 20)].into();
        let page = summary.html("");
        for part in [
            "class='fault' x='500' width='500'",
            "points='500,35 1000,0'",
            "&lt;i>",
            "Violations: 0. The run was too short",
        ] {
            assert!(page.contains(part), "{part} is missing from {page}");
        }
    }
}
