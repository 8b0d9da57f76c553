//! One node of a cluster: its server, and the settings of its next start.

use std::fs;
use std::path::Path;
use std::process::Command;

use scatterhoard_launch::{Ports, Server, hoard, wrap};

use super::pods::Names;

#[derive(Debug)]
pub(super) struct Node {
    pub(super) server: Server,
    pub(super) flags: Vec<String>,
    /// Hard limit for open files; `None`: the limit of this process.
    pub(super) files_max: Option<u32>,
    /// Names for its resolver; `None`: the system's names.
    pub(super) names: Option<Names>,
}

impl Node {
    pub(super) fn new(cluster_dir: &Path, number: usize, ports: Ports, flags: Vec<String>) -> Self {
        let home = cluster_dir.join((number + 1).to_string());
        fs::create_dir_all(&home).expect("the temporary directory is writable");
        Self { server: Server::new(home, ports), flags, files_max: None, names: None }
    }

    pub(super) fn start(&mut self, binary: &Path) {
        let mut command = hoard::command(binary, self.server.ports);
        for word in &self.flags {
            let is_variable = |name: &str| name.bytes().all(|it| matches!(it, b'A'..=b'Z' | b'_'));
            match word.split_once('=').filter(|(name, _)| is_variable(name)) {
                Some((name, value)) => command.env(name, value),
                None => command.arg(word),
            };
        }
        if let Some(count) = self.files_max {
            // `ulimit` is a shell builtin; the standard library cannot set limits.
            let mut shell = Command::new("sh");
            shell.args(["-c", r#"ulimit -n "$0" && exec "$@""#, &count.to_string()]);
            command = wrap(shell, &command);
        }
        if let Some(names) = &self.names {
            command = wrap(names.command(), &command);
        }
        self.server.start(command).expect("the node starts");
    }
}
