//! One look at a master's metrics.

use std::collections::HashMap;

use tokio::time::Instant;

/// A page of metrics, summed up by name: what a table needs.
#[derive(Debug, Clone)]
pub struct Sample {
    at: Instant,
    /// Sums over all label sets, by name and, for some, by name and one label.
    values: HashMap<String, f64>,
}

impl Sample {
    /// Reads a page in Prometheus' text form.
    pub fn parse(page: &str, at: Instant) -> Self {
        let mut values = HashMap::new();
        for line in page.lines().filter(|line| !line.starts_with('#')) {
            let Some((series, value)) = line.rsplit_once(' ') else { continue };
            let Ok(value) = value.parse::<f64>() else { continue };
            let (name, labels) = series.split_once('{').unwrap_or((series, ""));
            *values.entry(name.to_owned()).or_insert(0.0) += value;
            // Server errors are told apart by their first digit.
            if name == "apiserver_request_total"
                && let Some(code) = label(labels, "code")
                && let Some(class) = code.chars().next()
            {
                *values.entry(format!("{name}/{class}")).or_insert(0.0) += value;
            }
        }
        Self { at, values }
    }

    /// The sum of a metric.
    pub fn get(&self, name: &str) -> Option<f64> {
        self.values.get(name).copied()
    }

    /// How fast a counter has grown since an earlier sample, in a second.
    pub fn rate(&self, earlier: &Self, name: &str) -> Option<f64> {
        let seconds = (self.at - earlier.at).as_secs_f64();
        let grown = self.get(name)? - earlier.get(name).unwrap_or(0.0);
        // A process that was restarted counts from the beginning.
        (seconds > 0.0 && grown >= 0.0).then(|| grown / seconds)
    }

    /// The mean of what a histogram has seen since an earlier sample.
    pub fn mean(&self, earlier: &Self, name: &str) -> Option<f64> {
        let grown = |end: &str| {
            let name = format!("{name}_{end}");
            Some(self.get(&name)? - earlier.get(&name).unwrap_or(0.0))
        };
        let (sum, count) = (grown("sum")?, grown("count")?);
        (count > 0.0).then(|| sum / count)
    }
}

/// The value of a label; none of those asked for holds an escaped quote.
fn label<'a>(labels: &'a str, name: &str) -> Option<&'a str> {
    let start = labels.find(&format!("{name}=\""))? + name.len() + 2;
    labels[start..].split('"').next()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn rates_and_means_come_from_two_samples() {
        let now = Instant::now();
        let first = "# TYPE apiserver_request counter\napiserver_request_total{verb=\"GET\",code=\"200\"} 10\n\
                     apiserver_request_total{verb=\"GET\",code=\"503\"} 1\nd_sum 1.0\nd_count 10\ng 7\n";
        let second = "apiserver_request_total{verb=\"GET\",code=\"200\"} 30\n\
                      apiserver_request_total{verb=\"GET\",code=\"503\"} 5\nd_sum 3.0\nd_count 14\ng 8\n# EOF\n";
        let first = Sample::parse(first, now);
        let second = Sample::parse(second, now + Duration::from_secs(2));
        assert_eq!(second.get("g"), Some(8.0));
        assert_eq!(second.rate(&first, "apiserver_request_total"), Some(12.0));
        assert_eq!(second.rate(&first, "apiserver_request_total/5"), Some(2.0));
        assert_eq!(second.mean(&first, "d"), Some(0.5));
        assert_eq!(second.mean(&second, "d"), None, "nothing has happened");
        assert_eq!(first.rate(&second, "g"), None, "a counter that went back");
    }
}
