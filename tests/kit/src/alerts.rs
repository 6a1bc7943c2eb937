//! Compares the shipped alerts with the metrics of a real server.

use crate::page;

/// Returns the selectors in `packaging/alerts.yml`, such as `strandline_a{b="c"}`, for which `metrics` has no series.
/// Also returns each label that a summary names and no series has.
#[must_use]
pub fn unexposed_by(metrics: &str) -> Vec<String> {
    let rules = page("packaging/alerts.yml");
    let selectors = rules.match_indices("strandline_").map(|(at, _)| selector_at(&rules[at..]));
    let mut missing: Vec<_> = selectors.filter(|selector| !is_exposed(selector, metrics)).collect();
    let labels = rules.split("$labels.").skip(1).map(name_at);
    missing.extend(labels.filter(|label| !metrics.contains(&format!("{{{label}=\""))));
    missing.sort_unstable();
    missing.dedup();
    missing.into_iter().map(str::to_string).collect()
}

fn name_at(text: &str) -> &str {
    text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_').next().unwrap_or_default()
}

fn selector_at(text: &str) -> &str {
    let name = name_at(text);
    match text.find('}') {
        Some(end) if text[name.len()..].starts_with('{') => &text[..=end],
        _ => name,
    }
}

fn is_exposed(selector: &str, metrics: &str) -> bool {
    let name = name_at(selector);
    // A summary names a histogram without a suffix.
    let is_histogram = metrics.contains(&format!("# TYPE {name} histogram"));
    let series: Vec<_> = metrics.lines().filter(|line| name_at(line) == name).collect();
    if is_histogram || series.is_empty() {
        return is_histogram;
    }
    let mut matchers = selector[name.len()..].trim_matches(['{', '}']).split_terminator(',');
    matchers.all(|matcher| {
        let wanted = match matcher.split_once("=~") {
            Some((label, _)) => format!("{label}=\""),
            None => matcher.replace("!=", "="),
        };
        series.iter().any(|line| line.contains(&wanted))
    })
}
