//! Sends the file and the commands of one stack by each way.

use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::{env, fs, io};

use super::life::Way;
use super::shop::Shop;
use crate::entrances::{DeployForm, Entrances};
use crate::registry::ADDRESS;

/// The client of Debian 12 knows no jobs in stack files, so `BESIDE_DOCKER` can name another one.
fn docker_program() -> PathBuf {
    env::var_os("BESIDE_DOCKER").map_or_else(|| "docker".into(), PathBuf::from)
}

/// A command that may still run, or a form that the console has answered.
pub(super) struct Sent {
    pub(super) way: Way,
    /// The revision of the command, if a later one may exist when it ends.
    pub(super) revision: Option<u64>,
    child: Option<Child>,
    code: Option<i32>,
}

impl Sent {
    /// The exit code, once the command has ended. A signal gives -1.
    pub(super) fn code(&mut self) -> io::Result<Option<i32>> {
        if let Some(child) = &mut self.child {
            self.code = child.try_wait()?.map(|status| status.code().unwrap_or(-1));
        }
        Ok(self.code)
    }
}

impl Drop for Sent {
    fn drop(&mut self) {
        if let Some(child) = &mut self.child {
            // The command may have ended already.
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

pub(super) struct StackSender<'a> {
    pub(super) entrances: &'a Entrances<'a>,
    pub(super) stack: String,
    folder: PathBuf,
    token: String,
    /// The commands and their output.
    log: fs::File,
}

impl<'a> StackSender<'a> {
    /// Gives a stack its token, and its first images and secret.
    pub(super) fn new(entrances: &'a Entrances<'a>, stack: String) -> io::Result<Self> {
        let folder = entrances.site.hosts.dir().join(&stack);
        fs::create_dir_all(folder.join("files"))?;
        fs::create_dir_all(folder.join("image"))?;
        entrances.ask(&format!("policy allow {stack} --image {ADDRESS}/*"))?;
        let sender = Self {
            entrances,
            token: entrances.ask(&format!("token create {stack} --grant deploy:{stack}"))?,
            log: fs::File::options()
                .create(true)
                .append(true)
                .open(folder.join("log"))?,
            stack,
            folder,
        };
        sender.push(0);
        sender.build(0)?;
        sender.create_key(0)?;
        Ok(sender)
    }

    pub(super) fn note(&self, line: &str) -> io::Result<()> {
        io::Write::write_all(&mut &self.log, format!("{line}\n").as_bytes())
    }

    pub(super) fn transcript(&self) -> io::Result<String> {
        fs::read_to_string(self.folder.join("log"))
    }

    pub(super) fn push(&self, number: usize) {
        self.entrances
            .site
            .registry
            .push(&format!("{}-web:1", self.stack), number);
    }

    pub(super) fn build(&self, number: usize) -> io::Result<()> {
        let (stack, context) = (&self.stack, self.folder.join("image"));
        fs::write(
            context.join("Dockerfile"),
            format!("FROM {ADDRESS}/app:1\nENV IMAGE={stack}-build.{number}\n"),
        )?;
        let words = format!(
            "image build -q -t {ADDRESS}/{stack}-worker:1 {}",
            context.display()
        );
        self.entrances.ask(&words).map(drop)
    }

    pub(super) fn create_key(&self, number: usize) -> io::Result<()> {
        let (stack, file) = (&self.stack, self.folder.join("key"));
        fs::write(&file, number.to_string())?;
        let words = format!(
            "secret create --label com.docker.stack.namespace={stack} {stack}_key{number} {}",
            file.display()
        );
        self.entrances.ask(&words).map(drop)
    }

    /// Only the ways of `rswarm stack deploy` take other flags than `--prune`.
    pub(super) fn deploy(&self, way: Way, shop: Shop, flag: &str) -> io::Result<Sent> {
        let (stack, files) = (&self.stack, self.folder.join("files"));
        let (path, draft) = (files.join("stack.yml"), self.folder.join("draft"));
        // Another command may be reading the file.
        fs::write(&draft, shop.file(stack))?;
        fs::rename(draft, &path)?;
        self.note(&format!("{shop:?}"))?;
        let words = format!("stack deploy {flag} -c {} {stack}", path.display());
        match way {
            Way::Command | Way::Token | Way::Administrator => self.rswarm(way, &format!("{words} -q")),
            Way::Docker => self.docker(&words),
            Way::Follow => {
                let flags = format!("--dialect swarm -f stack.yml {flag}");
                self.rswarm(way, &self.entrances.commit(&files, stack, &flags)?)
            }
            Way::Console => {
                let answer = self.entrances.submit(&DeployForm {
                    stack: stack.clone(),
                    file: shop.file(stack),
                    variables: String::new(),
                    choices: Vec::from_iter((flag == "--prune").then_some("prune")),
                })?;
                self.note(&format!("Console {flag}: {}", answer.err))?;
                Ok(Sent {
                    way,
                    revision: None,
                    child: None,
                    code: answer.code,
                })
            }
        }
    }

    pub(super) fn docker(&self, words: &str) -> io::Result<Sent> {
        let site = self.entrances.site;
        self.start(
            Way::Docker,
            site.command(site.hosts.host(1), docker_program()),
            words,
        )
    }

    /// Starts rswarm with the rights that the user of this way has.
    pub(super) fn rswarm(&self, way: Way, words: &str) -> io::Result<Sent> {
        let site = self.entrances.site;
        let mut command = site.command(site.hosts.host(1), self.entrances.rswarm);
        let (way, token) = match way {
            Way::Command | Way::Docker => (Way::Command, None),
            Way::Follow => (way, None),
            Way::Token => (way, Some(&self.token)),
            Way::Administrator | Way::Console => (Way::Administrator, Some(&self.entrances.admin_token)),
        };
        if let Some(token) = token {
            command
                .arg("-H")
                .arg(&self.entrances.url)
                .env("RSWARM_TOKEN", token);
        }
        self.start(way, command, words)
    }

    fn start(&self, way: Way, mut command: Command, words: &str) -> io::Result<Sent> {
        self.note(&format!("{way:?}: {words}"))?;
        command
            .args(words.split_whitespace())
            .stdin(Stdio::null())
            .stdout(self.log.try_clone()?)
            .stderr(self.log.try_clone()?);
        let host = self.entrances.site.hosts.host(1);
        let child = host.inside(|| command.spawn()).map_err(io::Error::other)??;
        Ok(Sent {
            way,
            revision: None,
            child: Some(child),
            code: None,
        })
    }
}
