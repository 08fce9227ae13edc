//! The port for users, the console and a git server, through which files reach a cluster.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::Instant;
use std::{fs, io, thread};

use hosts::{CommandOutput, Hosts};

use crate::site::{COMMAND_LIMIT, POLL_INTERVAL, Site, succeeded};

const GIT_SCRIPT: &str = "#!/bin/sh\nprintf 'HTTP/1.0 200 OK\\r\\n'\nexec git http-backend\n";
/// The status with which the console accepts a login or a deploy.
const ACCEPTED: &str = "303";

/// A way that takes the place of the commands that deploy in a recorded life.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Detour {
    /// A commit, and `stack follow`
    Follow,
    /// The form of the console
    Console,
}

/// What a step of a record is on a detour.
pub(crate) enum Passage {
    /// The step deploys nothing, and is taken as recorded.
    Usual,
    /// The way has no such step.
    Missing,
    Through(Delivery),
}

/// A deploy that is ready for its detour.
pub(crate) enum Delivery {
    /// The words of `stack follow`, for a commit that is pushed.
    Follow(String),
    Console(DeployForm),
}

pub(crate) struct DeployForm {
    pub(crate) stack: String,
    pub(crate) file: String,
    pub(crate) variables: String,
    /// The names of the checked boxes.
    pub(crate) choices: Vec<&'static str>,
}

/// All clients run on the first host.
pub(crate) struct Entrances<'a> {
    pub(crate) site: &'a Site,
    pub(crate) rswarm: &'a Path,
    /// The address of the port for users.
    pub(crate) url: String,
    pub(crate) admin_token: String,
    repositories: PathBuf,
    git_server: Child,
}

impl<'a> Entrances<'a> {
    pub(crate) fn open(site: &'a Site, rswarm: &'a Path) -> io::Result<Self> {
        let repositories = site.hosts.dir().join("git");
        let script = repositories.join("cgi-bin/git");
        fs::create_dir_all(repositories.join("cgi-bin"))?;
        fs::write(&script, GIT_SCRIPT)?;
        fs::set_permissions(&script, fs::Permissions::from_mode(0o755))?;
        let mut server = Command::new("/bin/busybox");
        server
            .args(["httpd", "-f", "-p", "80", "-h"])
            .arg(&repositories)
            .env("GIT_PROJECT_ROOT", &repositories)
            .env("GIT_HTTP_EXPORT_ALL", "1");
        let address = site.hosts.host(1).address();
        let mut entrances = Self {
            site,
            rswarm,
            url: format!("https://{address}:2378"),
            admin_token: String::new(),
            repositories,
            git_server: hosts::inside(&site.hosts.outside(), || server.spawn())
                .map_err(io::Error::other)??,
        };
        entrances.ask(&format!("swarm update --api-host {address}"))?;
        entrances.admin_token = entrances.ask("token create operator --grant admin")?;
        entrances.log_in()?;
        Ok(entrances)
    }

    /// Runs rswarm at the socket of the daemon.
    pub(crate) fn run(&self, words: &str) -> io::Result<CommandOutput> {
        self.site.run(self.site.hosts.host(1), self.rswarm, words)
    }

    /// Returns the output of a command that must succeed.
    pub(crate) fn ask(&self, words: &str) -> io::Result<String> {
        Ok(succeeded(words, self.run(words)?)?.trim().to_owned())
    }

    pub(crate) fn deliver(&self, delivery: &Delivery) -> io::Result<CommandOutput> {
        match delivery {
            Delivery::Follow(words) => self.run(words),
            Delivery::Console(form) => self.submit(form),
        }
    }

    /// Sends a form to the console. The output is the page, and then the status.
    fn post(&self, path: &str, fields: &str) -> io::Result<CommandOutput> {
        let url = &self.url;
        let words = format!("-sSk -b ../cookies -H Origin:{url} -w %{{http_code}} {fields} {url}{path}");
        self.site.run(self.site.hosts.host(1), "curl", &words)
    }

    /// Returns a page of the console, as the administrator sees it.
    pub(crate) fn page(&self, path: &str) -> io::Result<String> {
        // Without fields, curl sends a GET.
        Ok(self.post(path, "")?.out)
    }

    /// Waits until the console takes the administrator's login.
    pub(crate) fn log_in(&self) -> io::Result<()> {
        let fields = format!("-c ../cookies --data-urlencode token={}", self.admin_token);
        let began = Instant::now();
        loop {
            let answer = self.post("/login", &fields)?;
            if answer.out.ends_with(ACCEPTED) {
                return Ok(());
            }
            if began.elapsed() > COMMAND_LIMIT {
                return Err(io::Error::other(format!(
                    "log in to the console: {}",
                    answer.all()
                )));
            }
            thread::sleep(POLL_INTERVAL);
        }
    }

    /// Asks for the plan, and presses its button if it has one. A refusal counts as the exit code 1.
    pub(crate) fn submit(&self, form: &DeployForm) -> io::Result<CommandOutput> {
        let mut fields = format!("-d name={}", form.stack);
        for (field, text) in [("file", &form.file), ("variables", &form.variables)] {
            let path = self.site.hosts.dir().join(format!("{}.{field}", form.stack));
            fs::write(&path, text)?;
            fields += &format!(" --data-urlencode {field}@{}", path.display());
        }
        fields.extend(form.choices.iter().map(|choice| format!(" -d {choice}=on")));
        let plan = self.post("/deploy", &fields)?;
        let index = (plan.out.split_once("name=\"index\" value=\""))
            .and_then(|(_, rest)| rest.split('"').next()?.parse::<u64>().ok());
        let (answer, status) = match index {
            Some(index) => (
                self.post("/deploy", &format!("{fields} -d index={index}"))?,
                ACCEPTED,
            ),
            None => (plan, "200"),
        };
        Ok(CommandOutput {
            code: answer.code.map(|_| i32::from(!answer.out.ends_with(status))),
            out: String::new(),
            err: format!("{}{}", answer.err, text_above_form(&answer.out)),
            took: answer.took,
        })
    }

    /// Commits a folder to the repository of a stack. Returns the words of the command that deploys the commit.
    pub(crate) fn commit(&self, folder: &Path, stack: &str, flags: &str) -> io::Result<String> {
        let repository = self.repositories.join(stack).display().to_string();
        let tree = format!("-C {} --git-dir {repository} --work-tree .", folder.display());
        for line in [
            format!("init -q --bare -b main {repository}"),
            format!("{tree} add -A"),
            format!(
                "{tree} -c user.name=Owner -c user.email=owner@example.test commit -q --allow-empty -m step"
            ),
        ] {
            succeeded(&line, self.site.run(self.site.hosts.host(1), "git", &line)?)?;
        }
        // With this interval, only the command polls.
        Ok(format!(
            "stack follow -q --unset all --interval 1h {flags} http://{}/cgi-bin/git/{stack}#main {stack}",
            Hosts::outside_address()
        ))
    }
}

impl Drop for Entrances<'_> {
    fn drop(&mut self) {
        // The server may have ended already.
        let _ = self.git_server.kill();
        let _ = self.git_server.wait();
    }
}

/// The notices, plan or refusal of a page, without tags.
fn text_above_form(page: &str) -> String {
    let above = page.split("id=\"deploy-form\"").next().unwrap_or_default();
    let texts = above.split('<').filter_map(|part| Some(part.split_once('>')?.1));
    Vec::from_iter(texts.filter(|text| !text.is_empty())).join(" ")
}
