//! A node that ends while it applies a redis.conf: the next start has the users of its own file.

use std::io::{self, Read};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, future};

use futures_util::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use scatterhoard_node::settings::Config;
use scatterhoard_node::{Environment, Node, PersistenceMode};
use scatterhoard_replication::copy::{Disk, DiskFile, DiskSpace, SystemDisk};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

/// The names and contents of the files of a data folder.
type Image = Vec<(String, Vec<u8>)>;

/// Keeps the folder as a kill would leave it just before and just after each change of the record.
struct WatchedDisk {
    inner: SystemDisk,
    images: Mutex<Vec<Image>>,
}

impl WatchedDisk {
    fn keep_image(&self) -> io::Result<()> {
        let read = |name: String| fs::read(self.path(&name)).map(|content| (name, content));
        self.images.lock().push(self.list()?.into_iter().map(read).collect::<io::Result<_>>()?);
        Ok(())
    }
}

impl Disk for WatchedDisk {
    /// On the only thread, so that no file changes during an image.
    fn run(&self, work: Box<dyn FnOnce() + Send>) -> BoxFuture<'static, ()> {
        work();
        Box::pin(future::ready(()))
    }
    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let keep = || if to == "redis-conf" { self.keep_image() } else { Ok(()) };
        keep()?;
        self.inner.rename(from, to)?;
        keep()
    }
    fn path(&self, name: &str) -> PathBuf {
        self.inner.path(name)
    }
    fn lock(&self) -> io::Result<()> {
        Ok(())
    }
    fn unlock(&self) {}
    fn list(&self) -> io::Result<Vec<String>> {
        self.inner.list()
    }
    fn open(&self, name: &str) -> io::Result<Box<dyn Read + Send>> {
        self.inner.open(name)
    }
    fn create(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        self.inner.create(name)
    }
    fn sync_file(&self, _: &str) -> io::Result<()> {
        Ok(())
    }
    fn remove(&self, name: &str) -> io::Result<()> {
        self.inner.remove(name)
    }
    fn sync_folder(&self) -> io::Result<()> {
        Ok(())
    }
    fn space(&self) -> io::Result<DiskSpace> {
        self.inner.space()
    }
}

#[derive(Clone, Copy, Debug)]
enum File {
    OnlyPassword,
    /// Also has another password, and a disabled command.
    WithGuest,
}

impl File {
    fn config(self, mode: PersistenceMode) -> Config {
        let (mut it, any) = (Config::default(), SocketAddr::from(([127, 0, 0, 1], 0)));
        [it.listen, it.any_key, it.http, it.peer] = [any; 4];
        it.contact_timeout = Duration::ZERO;
        // Long, because tests share a machine.
        it.write_timeout = Duration::from_secs(60);
        it.replaces_redis = true;
        it.fsync = Some(mode);
        match self {
            Self::OnlyPassword => it.requirepass = Some("one".into()),
            Self::WithGuest => {
                it.users = vec!["user default on >two +@all".into(), "user guest on >g".into()];
                it.disabled_commands = vec!["echo".into()];
            }
        }
        it
    }
}

/// Returns the first character of each line of the replies.
async fn send(node: &Node, lines: &str) -> String {
    let (mut stream, mut replies) = (node.connect().expect("no other client"), String::new());
    stream.write_all(format!("{lines}\nQUIT\n").as_bytes()).await.expect("the node reads");
    stream.read_to_string(&mut replies).await.expect("the node replies");
    replies.trim_end().lines().filter_map(|it| it.chars().next()).collect()
}

/// Starts a node on a copy of the folder. Returns its answers to the passwords and to the command.
async fn restart(image: &Image, mut config: Config) -> String {
    let dir = tempfile::tempdir().expect("a temporary folder");
    for (name, content) in image {
        fs::write(dir.path().join(name), content).expect("writable");
    }
    config.data_dir = Some(dir.path().into());
    let node = Node::start(config, Environment::system()).await.expect("it starts");
    let replies = send(&node, "AUTH guest g\nAUTH one\nAUTH two\nECHO x").await;
    node.shutdown().await;
    replies
}

async fn check_each_end(mode: PersistenceMode) {
    let (dir, mut wrong) = (tempfile::tempdir().expect("a temporary folder"), Vec::new());
    let inner = SystemDisk::new(dir.path().into());
    let disk = Arc::new(WatchedDisk { inner, images: Mutex::default() });
    // The first start, a removal followed by `ACL LOAD`, and an edit of the disabled commands.
    for (run, file) in [File::WithGuest, File::OnlyPassword, File::WithGuest].iter().enumerate() {
        let own = Some(Arc::clone(&disk) as Arc<dyn Disk>);
        let node = Node::listen_with_disk(file.config(mode), Environment::system(), vec![], own);
        let node = node.await.expect("it listens");
        node.join_or_create().await.expect("it starts");
        if let File::OnlyPassword = file {
            node.on_acl_load(move || Ok(File::WithGuest.config(mode).users));
            assert_eq!(send(&node, "AUTH one\nACL LOAD").await, "+++");
        }
        node.shutdown().await;
        let images = std::mem::take(&mut *disk.images.lock());
        assert!(!images.is_empty());
        for (next, expected) in [(File::OnlyPassword, "-+-$x+"), (File::WithGuest, "+-+-+")] {
            let replies = join_all(images.iter().map(|it| restart(it, next.config(mode)))).await;
            let others = replies.iter().enumerate().filter(|it| it.1 != expected);
            wrong.extend(others.map(|(end, it)| format!("run {run}, end {end}, {next:?}: {it}")));
        }
    }
    assert!(wrong.is_empty(), "{mode}: {wrong:#?}");
}

#[tokio::test]
async fn the_next_file_applies_after_an_end_before_or_after_each_record() {
    let modes = [PersistenceMode::Snapshot, PersistenceMode::EverySecond, PersistenceMode::Always];
    join_all(modes.map(check_each_end)).await;
}
