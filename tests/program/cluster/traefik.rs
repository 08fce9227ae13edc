//! The stack of `examples/traefik` runs with the real Traefik.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};

use libtest_mimic::Failed;

use crate::bed::{Bed, Outcome, PATIENCE, equal, until};

/// The name of the scenario. It is skipped without the program, for which Debian has no package.
pub(crate) const SCENARIO: &str = "an update behind Traefik loses no request";

const LOADER: &str = "/lib64/ld-linux-x86-64.so.2";

/// A program that Debian lacks, such as Traefik 3, if it is in the `PATH`.
pub(crate) fn program(name: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH")?;
    std::env::split_paths(&path)
        .map(|folder| folder.join(name))
        .find(|file| file.is_file())
}

/// Asks the proxy from outside the cluster. The inner error says why the page did not arrive.
fn ask(bed: &Bed) -> Result<Result<(), String>, Failed> {
    let address = bed.host(1).address();
    let answer = hosts::inside(&bed.hosts.outside(), || -> std::io::Result<String> {
        let mut stream = TcpStream::connect((address, 80))?;
        stream.set_read_timeout(Some(PATIENCE))?;
        stream.write_all(b"GET / HTTP/1.0\r\nHost: site\r\n\r\n")?;
        let mut text = String::new();
        stream.read_to_string(&mut text)?;
        Ok(text)
    })?;
    let answer = answer.unwrap_or_else(|error| error.to_string());
    Ok(if answer.ends_with("hello\n") {
        Ok(())
    } else {
        Err(answer)
    })
}

/// Gives the first host a socket for Traefik. Returns a folder, and the beginning of Traefik's `volumes` up to the path of that socket.
fn prepare(bed: &Bed) -> Result<(PathBuf, String), Failed> {
    let (host, dir) = (bed.host(1), bed.hosts.dir().join("traefik"));
    fs::create_dir_all(&dir)?;
    let socket = dir.join("read.sock").display().to_string();
    host.stop();
    host.boot_with(&[("RSWARM_DOCKER_READ_SOCKET", &socket)])?;
    host.answers()?;
    bed.settled(1, 1)?;
    let program = program("traefik")
        .ok_or("traefik is not in the PATH")?
        .canonicalize()?;
    let mut mounts = format!("\"{}:/traefik:ro\", ", program.display());
    // Some builds of Traefik need no library, but still the loader.
    if Path::new(LOADER).exists() {
        mounts += &format!("\"{LOADER}:{LOADER}:ro\", ");
    }
    Ok((dir, format!("{mounts}\"{socket}")))
}

/// Every request gets its page while all tasks of the service are replaced.
pub(crate) fn an_update_loses_no_request(bed: &Bed) -> Outcome {
    let (dir, mounts) = prepare(bed)?;
    // Busybox stands in for the images, so that no registry is needed.
    let stack = include_str!("../../../examples/traefik/stack.yml")
        .replace("traefik:v3.7", "web:v1\n    entrypoint: /traefik")
        .replace("\"/run/rswarm/docker-read.sock", &mounts)
        .replace("nginx", "web:v1\n    command: httpd -f -p 80 -h /www")
        .replace("curl -fs", "wget -q -O -");
    let file = dir.join("stack.yml");
    fs::write(&file, stack)?;
    bed.ok(1, &format!("stack deploy -c {} site", file.display()))?;
    let before = bed.runs(1, "site_app", 3)?;
    until("Traefik finds the service", PATIENCE, || ask(bed))?;
    let (mut answered, mut lost) = (0, Vec::new());
    std::thread::scope(|scope| -> Outcome {
        let update = scope.spawn(|| bed.ok(1, "service update -q --force site_app"));
        while !update.is_finished() {
            match ask(bed)? {
                Ok(()) => answered += 1,
                Err(answer) => lost.push(answer),
            }
        }
        update.join().map_err(|_| "the update panicked")?.map(drop)
    })?;
    println!("    {answered} requests were answered");
    let after = bed.runs(1, "site_app", 3)?;
    equal(
        "old tasks",
        after.iter().filter(|task| before.contains(task)).count(),
        0,
    )?;
    equal("lost requests", (lost.len(), lost.first()), (0, None))
}
