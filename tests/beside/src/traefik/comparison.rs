//! Gives groups of websites to two proxies, and sums up their differences.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::{io, thread};

use parking_lot::Mutex;

use super::excuses::{self, Exchange, TraefikRow};
use super::judge::TraefikHost;
use super::routes::RoutesHost;
use super::visit::Visit;
use super::visitor::Visitor;
use super::website::Website;
use crate::campaign::side_by_side;
use crate::observation::View;

/// The websites of one pair of proxies. A service defines at most 100 logins.
const GROUP_SIZE: usize = 50;
/// A run with so many websites takes minutes, so its first group also waits for a long silence.
const LONG_RUN: usize = 200;
/// The summary names so many websites for each line.
const EXAMPLES_MAX: usize = 5;

/// Websites, and the programs that serve them. Each method prints its results, and returns whether all websites have passed.
pub struct TraefikComparison {
    /// Each has a name of its own.
    pub websites: Vec<Website>,
    /// The judge.
    pub traefik: PathBuf,
    /// The static program of this crate, which the containers run.
    pub beside: PathBuf,
    /// The number of groups that run at the same time.
    pub jobs: usize,
    /// Whether to print each difference, and not only the first of its kind in a website.
    pub verbose: bool,
}

/// The websites for which each line of the summary holds.
#[derive(Default)]
struct TraefikSummary {
    lines: BTreeMap<String, BTreeSet<String>>,
    requests: usize,
    served: usize,
    failed: BTreeSet<String>,
}

impl TraefikSummary {
    fn note(&mut self, line: String, website: &Website) -> bool {
        self.lines.entry(line).or_default().insert(website.name.clone())
    }

    /// Returns whether this line is new for the website.
    fn fail(&mut self, line: String, website: &Website) -> bool {
        self.failed.insert(website.name.clone());
        self.note(line, website)
    }
}

impl TraefikComparison {
    /// Finds the program `traefik` in the `PATH`.
    pub fn traefik_in_path() -> Option<PathBuf> {
        let path = std::env::var_os("PATH")?;
        let mut files = std::env::split_paths(&path).map(|folder| folder.join("traefik"));
        files.find(|file| file.is_file())
    }

    /// Compares two processes of Traefik. Only a choice among routers with the same priority is excused.
    pub fn self_check(&self) -> bool {
        self.each_group(|group, has_long_silence, summary| {
            let (first, second) = (
                TraefikHost::start(&self.traefik, group)?,
                TraefikHost::start(&self.traefik, group)?,
            );
            let visitors = [first.visitor()?, second.visitor()?];
            self.visit(group, visitors, has_long_silence, summary, |exchange, _| {
                exchange.tie()
            })
        })
    }

    /// Compares the routes of a program with Traefik.
    pub fn compare(&self, rswarm: &Path) -> bool {
        self.each_group(|group, has_long_silence, summary| {
            let (judge, routes) = (
                TraefikHost::start(&self.traefik, group)?,
                RoutesHost::start(rswarm)?,
            );
            let (mut converted, mut outputs) = (Vec::new(), BTreeMap::new());
            for &website in group {
                let output = routes.convert(website)?;
                if output.ok() {
                    converted.push(website);
                    outputs.insert(&website.name, output);
                } else if let Some(rows) = excuses::refusal(website, &output) {
                    let mut summary = summary.lock();
                    summary.note("refused".to_owned(), website);
                    for row in rows {
                        summary.note(format!("refused by {row}"), website);
                    }
                } else {
                    println!("{}: is refused: {}", website.name, output.err.trim());
                    summary.lock().fail("refused without a row".to_owned(), website);
                }
            }
            let files = outputs.values().map(|output| output.out.as_str());
            let visitors = [judge.visitor()?, routes.deploy(files, &self.beside)?];
            self.visit(
                &converted,
                visitors,
                has_long_silence,
                summary,
                |exchange, aspect| exchange.excuse(aspect, &outputs[&exchange.website.name].err),
            )
        })
    }

    /// Each group begins with [`Website::plain`].
    fn each_group(
        &self,
        work: impl Fn(&[&Website], bool, &Mutex<TraefikSummary>) -> io::Result<()> + Sync,
    ) -> bool {
        let mut websites = Vec::from_iter(&self.websites);
        websites.sort_by_key(|website| website.entry_points);
        let alike = websites.chunk_by(|a, b| a.entry_points == b.entry_points);
        let groups = Vec::from_iter(alike.flat_map(|alike| alike.chunks(GROUP_SIZE)).enumerate());
        let summary = Mutex::new(TraefikSummary::default());
        side_by_side(&groups, self.jobs, |(index, group)| {
            let plain = Website::plain(group[0].entry_points);
            let has_long_silence = *index == 0 && websites.len() >= LONG_RUN;
            if let Err(error) = work(&[&[&plain], *group].concat(), has_long_silence, &summary) {
                println!("the group of {}: error: {error}", group[0].name);
                for website in *group {
                    summary
                        .lock()
                        .fail("in a group with an error".to_owned(), website);
                }
            }
        });
        let summary = summary.into_inner();
        for (line, names) in &summary.lines {
            let examples = Vec::from_iter(names.iter().take(EXAMPLES_MAX).map(String::as_str));
            println!("{:5} {line}: {}", names.len(), examples.join(" "));
        }
        println!(
            "{} requests were compared, and a task behind Traefik has answered {}",
            summary.requests, summary.served
        );
        println!(
            "{} of {} websites have failed",
            summary.failed.len(),
            websites.len()
        );
        summary.failed.is_empty() && summary.served > 0
    }

    /// The first visitor asks the judge.
    fn visit(
        &self,
        group: &[&Website],
        visitors: [Visitor<'_>; 2],
        has_long_silence: bool,
        summary: &Mutex<TraefikSummary>,
        excuse: impl Fn(&Exchange<'_>, &str) -> Option<TraefikRow>,
    ) -> io::Result<()> {
        let drawn = group.get(1..).unwrap_or_default();
        let visits = Vec::from_iter(drawn.iter().map(|website| Visit::all(website, has_long_silence)));
        let [expected, found] = thread::scope(|scope| {
            let visit = |visitor: &Visitor<'_>| visitor.wait_for(drawn).and_then(|()| visitor.visit(&visits));
            let threads = visitors
                .each_ref()
                .map(|visitor| scope.spawn(move || visit(visitor)));
            threads.map(|thread| thread.join().expect("a visitor returns its errors"))
        });
        let mut summary = summary.lock();
        for (((website, visits), expected), found) in drawn.iter().zip(&visits).zip(expected?).zip(found?) {
            summary.note("compared".to_owned(), website);
            for feature in website.features() {
                summary.note(format!("compared with {feature}"), website);
            }
            let answers: Vec<(&Visit, &View)> = visits.iter().zip(&found).collect();
            for (&(visit, found), expected) in answers.iter().zip(&expected) {
                let exchange = Exchange {
                    website,
                    visit,
                    expected,
                    found,
                    answers: &answers,
                };
                summary.requests += 1;
                summary.served += usize::from(exchange.is_served());
                for aspect in exchange.differences() {
                    if let Some(row) = excuse(&exchange, aspect) {
                        summary.note(format!("excused by {row}"), website);
                    } else if summary.fail(format!("differs by {aspect}"), website) || self.verbose {
                        let (expected, found) = (expected.get(aspect), found.get(aspect));
                        println!(
                            "{}: {aspect}: {expected:?} in Traefik, {found:?} here: {visit}",
                            website.name
                        );
                    }
                }
            }
        }
        Ok(())
    }
}
