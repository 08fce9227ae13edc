//! A Git repository that the hosts of a test reach over HTTP. Busybox runs the real `git http-backend`.

use std::error::Error;
use std::fs;
use std::net::{Ipv4Addr, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use hosts::Hosts;

/// Serves one repository under every name, until it is dropped.
pub(crate) struct HttpRepository {
    server: Child,
    address: Ipv4Addr,
    /// The files of the branch `main`.
    pub(crate) folder: PathBuf,
}

impl HttpRepository {
    /// Serves an empty repository on the machine outside the hosts.
    pub(crate) fn start(hosts: &Hosts) -> Result<Self, Box<dyn Error>> {
        let root = hosts.dir().join("git");
        let (script, folder) = (root.join("cgi-bin/git"), root.join("files"));
        fs::create_dir_all(root.join("cgi-bin"))?;
        fs::create_dir_all(&folder)?;
        fs::write(
            &script,
            "#!/bin/sh\nprintf 'HTTP/1.0 200 OK\\r\\n'\nPATH_INFO=/files/${PATH_INFO#/*/} exec git http-backend\n",
        )?;
        fs::set_permissions(&script, fs::Permissions::from_mode(0o755))?;
        let mut command = Command::new("/bin/busybox");
        command.args(["httpd", "-f", "-p", "80", "-h"]).arg(&root);
        command
            .env("GIT_PROJECT_ROOT", &root)
            .env("GIT_HTTP_EXPORT_ALL", "1");
        let (address, began) = (Hosts::outside_address(), Instant::now());
        let repository = Self {
            server: hosts::inside(&hosts.outside(), || command.spawn())??,
            address,
            folder,
        };
        repository.git("init -q -b main")?;
        while let Err(error) = hosts.host(1).inside(|| TcpStream::connect((address, 80)))? {
            if began.elapsed() > Duration::from_secs(30) {
                return Err(error.into());
            }
            std::thread::sleep(Duration::from_millis(10));
        }
        Ok(repository)
    }

    pub(crate) fn url(&self, name: &str) -> String {
        format!("http://{}/cgi-bin/git/{name}.git", self.address)
    }

    /// Commits these paths and texts to the served branch. Returns the ID of the commit.
    pub(crate) fn push(&self, files: &[(&str, &str)]) -> Result<String, Box<dyn Error>> {
        for (path, text) in files {
            let path = self.folder.join(path);
            fs::create_dir_all(path.with_file_name(""))?;
            fs::write(path, text)?;
        }
        self.git("add .")?;
        self.git("-c user.name=a -c user.email=a@h.test commit -q -m change")?;
        self.git("rev-parse HEAD")
    }

    /// Runs `git` in the repository, and returns its output.
    pub(crate) fn git(&self, line: &str) -> Result<String, Box<dyn Error>> {
        let done = Command::new("git")
            .args(line.split(' '))
            .current_dir(&self.folder)
            .output()?;
        if !done.status.success() {
            return Err(format!("git {line}: {}", String::from_utf8_lossy(&done.stderr)).into());
        }
        Ok(String::from_utf8(done.stdout)?.trim().to_owned())
    }
}

impl Drop for HttpRepository {
    fn drop(&mut self) {
        let _ = self.server.kill();
        let _ = self.server.wait();
    }
}
