//! The report as one page without scripts or other files. All text passes through [`prose`] or [`markup`].

use std::collections::BTreeSet;

use quorate_plan::spec::Objective;

use super::{Check, FaultResult, Lane, Miss, Report, markup, seconds};

const STYLE: &str = include_str!("report.css");

/// The height of a lane in its own units: ten for each power of ten from 1 ms to 10 s.
const HEIGHT: f64 = 40.0;

/// Escapes text, and shows what is between backticks as code.
fn prose(text: &str) -> String {
    each(text.split('`').enumerate(), |(index, part)| {
        match index % 2 {
            0 => markup(part),
            _ => format!("<code>{}</code>", markup(part)),
        }
    })
}

fn each<T>(items: impl IntoIterator<Item = T>, show: impl FnMut(T) -> String) -> String {
    items.into_iter().map(show).collect()
}

fn mark(is_met: bool) -> &'static str {
    if is_met {
        "<b class=good>met</b>"
    } else {
        "<b class=bad>missed</b>"
    }
}

fn facts(all: impl IntoIterator<Item = (&'static str, String)>) -> String {
    format!(
        "<dl>{}</dl>",
        each(all, |(name, value)| format!(
            "<div><dt>{name}<dd>{}</div>",
            markup(&value)
        ))
    )
}

impl Report {
    /// The summary, a table of all faults, and a timeline of each.
    pub fn html(&self) -> String {
        let (cluster, verdict, about, objectives, table) = (
            markup(&self.cluster),
            self.verdict(),
            self.about(),
            self.objectives(),
            self.overview(),
        );
        let not_tested = each(&self.not_tested, |what| format!("<li>{}", prose(what)));
        let restore = each(&self.restore, |restore| {
            format!("<h2>Backup</h2><p>{}", prose(&restore.detail))
        });
        let sections = each((1..).zip(&self.drills), |(number, drill)| {
            drill.section(number)
        });
        format!(
            r#"<!doctype html>
<html lang=en><meta charset=utf-8><meta name=viewport content="width=device-width, initial-scale=1">
<meta http-equiv=Content-Security-Policy content="default-src 'none'; style-src 'unsafe-inline'">
<title>Failure drill of {cluster}</title><style>{STYLE}</style>
<main><h1>Failure drill of the cluster {cluster}</h1>{verdict}{about}
<div class=columns><div><h2>Objectives</h2>{objectives}</div><div><h2>Not tested</h2><ul>{not_tested}</ul>{restore}</div></div>
<h2>Faults</h2>{table}
<p class=note>A gap is the longest time between two successful requests through the endpoint, of which each stream sends 10 a second. The open
connection begins on the node that fails, and writes on another. In the timelines, the fault is <span class=shade>shaded</span>. A
<b class=latency>bar</b> is the slowest response at that time, on a logarithmic scale from 1 ms to 10 s. A <b class=bad>mark at the top</b> is a failed
request. DNS is only queried during the fault. The load average of the operator's machine was {}.</p>
{sections}</main></html>
"#,
            markup(&self.load_average)
        )
    }

    fn verdict(&self) -> String {
        let faults = match self.drills.len() {
            1 => "1 fault".to_owned(),
            count => format!("{count} faults"),
        };
        let (class, word, sentence) = match self.drills.last() {
            _ if self.has_passed() => (
                "good",
                "Passed",
                format!("The control plane met every measured objective in {faults}."),
            ),
            Some(last) if !last.misses.is_empty() => (
                "bad",
                "Failed",
                format!("The drill stopped after the {}.", last.title),
            ),
            _ if self.has_failed() => (
                "bad",
                "Failed",
                "The newest backup could not be restored, so no fault was injected.".to_owned(),
            ),
            _ => (
                "open",
                "Incomplete",
                format!(
                    "The drill stopped after {faults}: {}",
                    self.error.as_deref().unwrap_or("it has no result")
                ),
            ),
        };
        format!(
            "<div class='verdict {class}'><strong>{word}</strong><div><p>{}</p>{}</div></div>",
            prose(&sentence),
            each(self.misses().take(1), Miss::html)
        )
    }

    fn about(&self) -> String {
        let version = |name| {
            self.versions
                .get(name)
                .into_iter()
                .flatten()
                .cloned()
                .collect::<Vec<_>>()
                .join(", ")
        };
        facts([
            ("Date", self.started.replace('T', " ").replace('Z', " UTC")),
            (
                "Duration",
                format!("{} min {} s", self.duration_s / 60, self.duration_s % 60),
            ),
            ("Operator", self.operator.clone()),
            (
                "Control plane + workers",
                format!(
                    "{} + {}, {}",
                    self.control_plane_nodes,
                    self.workers,
                    version("system")
                ),
            ),
            ("Kubernetes", version("kubernetes")),
            ("etcd", version("etcd")),
            ("Quorate", version("quorate")),
            ("Endpoint", self.endpoint.clone()),
        ])
    }

    fn objectives(&self) -> String {
        let row = |title: &str, worst: &str, limit: &str, result: &str| {
            format!("<tr><th>{title}<td>{worst}<td>{limit}<td>{result}")
        };
        let untested = |title| row(title, "–", "–", "not tested");
        let sum = |count: fn(&FaultResult) -> usize| self.drills.iter().map(count).sum::<usize>();
        let (written, lost) = (
            sum(|drill| drill.acknowledged_writes),
            sum(FaultResult::lost),
        );
        let others = sum(|drill| drill.violations.len()) - lost;
        let history = each(
            [
                (
                    "acknowledged writes lost",
                    format!("{lost} of {written}"),
                    lost,
                ),
                (
                    "stale reads, wrong order or events",
                    others.to_string(),
                    others,
                ),
            ],
            |(title, shown, count)| {
                if written == 0 {
                    untested(title)
                } else {
                    row(title, &shown, "0", mark(count == 0))
                }
            },
        );
        let times = each(Objective::ALL, |objective| {
            let checks = self
                .drills
                .iter()
                .filter_map(|drill| drill.objectives.get(&objective));
            match checks.max_by_key(|check| (!check.is_met(), check.measured_ms)) {
                Some(
                    worst @ Check {
                        limit_ms: Some(limit_ms),
                        ..
                    },
                ) => row(
                    objective.title(),
                    &worst.to_string(),
                    &seconds(*limit_ms),
                    mark(worst.is_met()),
                ),
                Some(worst) => row(objective.title(), &worst.to_string(), "–", "intended"),
                None => untested(objective.title()),
            }
        });
        let title = "test restore of the newest backup";
        let restore = self.restore.as_ref().map_or_else(
            || untested(title),
            |restore| row(title, &seconds(restore.took_ms), "–", mark(restore.passed)),
        );
        format!(
            "<table class=objectives><thead><tr><td><th>Worst<th>Limit<th>Result<tbody>{history}{times}{restore}</table>"
        )
    }

    fn overview(&self) -> String {
        let rows = each((1..).zip(&self.drills), |(number, drill): (usize, _)| {
            let times = each(Objective::ALL, |objective| {
                match drill.objectives.get(&objective) {
                    Some(check) if !check.is_met() => format!("<td><b class=bad>{check}</b>"),
                    Some(check) => format!("<td>{check}"),
                    None => "<td>–".into(),
                }
            });
            format!(
                "<tr><th><a href=#fault-{number}>{}</a><td>{}<td>{}{times}<td>{}",
                drill.fault.name(),
                mark(drill.misses.is_empty()),
                markup(drill.node.as_str()),
                drill.failed()
            )
        });
        format!(
            "<div class=wide tabindex=0><table><thead><tr><th>Fault<th>Result<th>Node<th>Gap: new<th>Gap: open<th>Gap: writes<th>Gap: DNS<th>New pod<th>Healthy\
                 <th>Failed requests<tbody>{rows}</table></div>"
        )
    }
}

impl Miss {
    fn html(&self) -> String {
        format!(
            "<p><b>Missed:</b> {}<br><b>Likely cause:</b> {}<br><b>What helps:</b> {}</p>",
            prose(&self.what),
            prose(&self.cause),
            prose(&self.remedy)
        )
    }
}

impl FaultResult {
    fn section(&self, number: usize) -> String {
        let counts = [
            ("failed requests", self.failed().to_string()),
            (
                "writes lost",
                format!("{} of {}", self.lost(), self.acknowledged_writes),
            ),
            ("NotReady", self.not_ready()),
        ];
        let errors: BTreeSet<&String> = self
            .streams()
            .into_iter()
            .filter_map(|stream| stream.errors.first())
            .collect();
        format!(
            "<section id=fault-{number}><h3><span>{}</span>{}</h3><p class=note>Expected: {}</p>{}{}<div class=columns><ol>{}</ol>{}</div>{}<pre>{}</pre></section>\n",
            markup(&self.title),
            mark(self.misses.is_empty()),
            markup(self.fault.expected()),
            each(self.misses_by_cause(), |miss| miss.html()),
            self.timeline(),
            each(&self.events, |event| format!(
                "<li><span>{}</span> {}",
                seconds(event.at_ms),
                markup(&event.what)
            )),
            facts(
                self.objectives
                    .iter()
                    .map(|(objective, check)| (objective.title(), check.to_string()))
                    .chain(counts)
            ),
            each(errors, |error| format!(
                "<p class=note>Error: {}</p>",
                markup(error)
            )),
            markup(&self.command)
        )
    }

    /// Only the bars are SVG, and stretch. Text keeps its size on a narrow screen.
    fn timeline(&self) -> String {
        let percent =
            |at_ms: u64| (self.before_ms + at_ms) as f64 * 100.0 / self.total_ms.max(1) as f64;
        // The number of an event goes into the first row in which it covers no other.
        let mut rows: Vec<f64> = Vec::new();
        let events = each((1..).zip(&self.events), |(number, event): (usize, _)| {
            let left = percent(event.at_ms);
            let row = rows
                .iter()
                .position(|last| left - last > 6.0)
                .unwrap_or(rows.len());
            rows.resize(rows.len().max(row + 1), 0.0);
            rows[row] = left;
            format!("<i style='left:{left:.1}%;top:{row}rem'>{number}</i>")
        });
        let after_s = (self.total_ms - self.before_ms) / 1000;
        let ticks = each(
            (0..after_s).step_by((after_s as usize / 25 + 1) * 5),
            |at_s| {
                format!(
                    "<span style='left:{:.1}%'>{at_s} s</span>",
                    percent(at_s * 1000)
                )
            },
        );
        format!(
            "<div class=timeline style='--rows:{};--from:{:.1}%;--to:{:.1}%'>{}<div class=marks>{events}{ticks}</div></div>",
            rows.len(),
            percent(0),
            percent(self.fault_ms),
            each(&self.lanes, Lane::html)
        )
    }
}

impl Lane {
    fn html(&self) -> String {
        let periods = || self.periods.iter().enumerate();
        let bars = each(periods(), |(x, (slowest, _))| {
            each(slowest, |slowest| {
                let height = ((slowest.as_secs_f64() * 1000.0).log10() * 10.0).clamp(2.0, HEIGHT);
                format!("M{x}.5 {HEIGHT}v-{height:.0}")
            })
        });
        let failures = each(
            periods().filter(|(_, (_, has_failed))| *has_failed),
            |(x, _)| format!("M{x}.5 0v9"),
        );
        let slowest = each(
            self.periods
                .iter()
                .filter_map(|(slowest, _)| *slowest)
                .max(),
            |slowest| format!("up to {} ms", slowest.as_millis()),
        );
        let name = markup(&self.name);
        format!(
            "<p>{name}<small>{slowest}</small></p><svg role=img aria-label='{name}: {slowest}' viewBox='0 0 {} {HEIGHT}' preserveAspectRatio=none>\
                 <path class=latency d='{bars}'/><path class=bad d='{failures}'/></svg>",
            self.periods.len()
        )
    }
}
