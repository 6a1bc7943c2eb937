//! Prints the table, and draws the chart.

use std::fmt::{self, Write as _};

use crate::rounds::{Row, Sample};

pub const HEAD: &str =
    "| Work | Unit | Strandline | Best other | Ratio | The others |\n|---|---|---|---|---|---|";

/// The results of one contender.
struct Figures {
    name: &'static str,
    rate: Spread,
    p99_ms: Option<f64>,
}

/// The median of the rounds, and their first and third quartile.
struct Spread {
    low: f64,
    median: f64,
    high: f64,
}

impl Spread {
    fn of(values: impl Iterator<Item = f64>) -> Option<Self> {
        let mut values: Vec<_> = values.collect();
        values.sort_by(f64::total_cmp);
        let quartile = |number: usize| values.get(values.len().checked_sub(1)? * number / 4).copied();
        Some(Self { low: quartile(1)?, median: quartile(2)?, high: quartile(3)? })
    }
}

/// The results of a row.
pub struct Summary {
    name: String,
    unit: &'static str,
    ours: Figures,
    /// The fastest is first.
    others: Vec<Figures>,
    /// The ratios to the fastest one within each round.
    ratio: Spread,
}

impl Summary {
    pub fn new(row: &Row, samples: &[Vec<Sample>]) -> Self {
        let figures = |at: usize| Figures {
            name: row.contenders[at].0,
            rate: Spread::of(samples[at].iter().map(|sample| sample.rate)).expect("there are rounds"),
            p99_ms: Spread::of(samples[at].iter().filter_map(|sample| Some(sample.p99?.as_secs_f64() * 1e3)))
                .map(|p99| p99.median),
        };
        let mut others: Vec<_> = (1..samples.len()).collect();
        others.sort_by(|one, other| figures(*other).rate.median.total_cmp(&figures(*one).rate.median));
        // Strandline with other settings does not count as another store.
        others.sort_by_key(|at| row.contenders[*at].0.starts_with("Strandline"));
        let ratios = samples[0].iter().zip(&samples[others[0]]).map(|(ours, best)| ours.rate / best.rate);
        let ratio = Spread::of(ratios).expect("there are rounds");
        Self {
            name: row.name.clone(),
            unit: row.unit,
            ours: figures(0),
            others: others.into_iter().map(figures).collect(),
            ratio,
        }
    }

    /// Whether the median of the ratios is within 3% of the ratio of the two medians.
    pub fn is_consistent(&self) -> bool {
        let of_medians = self.ours.rate.median / self.others[0].rate.median;
        (self.ratio.median / of_medians - 1.0).abs() <= 0.03
    }
}

fn short(rate: f64) -> String {
    match rate {
        ..1e3 => format!("{rate:.0}"),
        ..1e6 => format!("{:.1}k", rate / 1e3),
        _ => format!("{:.2}M", rate / 1e6),
    }
}

impl fmt::Display for Figures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({} to {})", short(self.rate.median), short(self.rate.low), short(self.rate.high))?;
        self.p99_ms.map_or(Ok(()), |ms| write!(f, ", p99 {ms:.1} ms"))
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, unit, ours, others, ratio: Spread { low, median, high } } = self;
        let rest: Vec<_> = others[1..]
            .iter()
            .map(|it| {
                format!("{} {} ({:.2})", it.name, short(it.rate.median), ours.rate.median / it.rate.median)
            })
            .collect();
        write!(f, "| {name} | {unit} | {ours} | {} {} ", others[0].name, others[0])?;
        let doubt = if self.is_consistent() { "" } else { ", unsteady" };
        write!(f, "| **{median:.2}** ({low:.2} to {high:.2}){doubt} | {} |", rest.join(", "))
    }
}

/// Draws the ratio of each row as a bar on a logarithmic scale.
pub fn chart(results: &[Summary]) -> String {
    let x = |ratio: f64| 620.0 + 80.0 * ratio.log2().clamp(-2.5, 2.9);
    let (even, height) = (x(1.0), 50 + 24 * results.len());
    let mut svg = format!(
        r##"<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 900 {height}" font-family="sans-serif" font-size="13">
<rect width="900" height="{height}" fill="#fff"/>
<text x="{even}" y="20" text-anchor="middle">Strandline's rate, divided by that of the best other</text>
"##
    );
    for (at, Summary { name, others, ratio, .. }) in results.iter().enumerate() {
        let (y, end, name) = (36 + 24 * at, x(ratio.median), name.replace('`', ""));
        let colour = if ratio.median >= 1.0 { "#2a7ab0" } else { "#d9822b" };
        let _ = writeln!(
            svg,
            r#"<text x="8" y="{line}">{name} / {}</text><rect x="{:.0}" y="{y}" width="{:.0}" height="16" fill="{colour}"/><text x="{:.0}" y="{line}">{:.2}</text>"#,
            others[0].name.replace('`', ""),
            end.min(even),
            (end - even).abs(),
            end.max(even) + 6.0,
            ratio.median,
            line = y + 13,
        );
    }
    svg + &format!("<path d=\"M{even} 30V{}\" stroke=\"#000\"/>\n</svg>\n", height - 14)
}
