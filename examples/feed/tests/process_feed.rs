//! Test with two servers, a cluster of real nodes, and SQLite.

use std::process::Command;

use scatterhoard_tests::process::Cluster;

#[test]
fn likes_and_comments_are_written_once_and_the_page_is_served() {
    let cluster = Cluster::new(3);
    let database = format!("sqlite://{}/feed.sqlite?mode=rwc", cluster.dir().display());
    let start = |name| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_feed"));
        command.args(["127.0.0.1:0", &database]).args(cluster.addresses());
        cluster.start_program(name, &mut command)
    };
    // Both create the tables at the same time.
    let (one, other) = (start("one"), start("other"));
    let (url, other_url) = (one.receive_line(), other.receive_line());

    // It checks the totals.
    let mut load = Command::new(env!("CARGO_BIN_EXE_feed-load"));
    let status = load.args(["3", &url, &other_url]).status().expect("it can be started");
    assert!(status.success(), "{status}");

    let read = |path: &str| {
        let answer = ureq::get(format!("{url}{path}")).call();
        answer.expect("it succeeds").body_mut().read_to_string().expect("it is text")
    };
    assert!(read("/").contains("<title>Feed</title>"));
    assert!(read("/posts").contains("Post 7"));
}

#[test]
fn without_the_cluster_it_starts_and_reads_the_database() {
    let mut cluster = Cluster::new(1);
    cluster.kill(0);
    let database = format!("sqlite://{}/feed.sqlite?mode=rwc", cluster.dir().display());
    let mut command = Command::new(env!("CARGO_BIN_EXE_feed"));
    command.args(["127.0.0.1:0", &database]).args(cluster.addresses());
    let server = cluster.start_program("feed", &mut command);
    let url = server.receive_line();

    let post = ureq::get(format!("{url}/posts/1")).call();
    assert!(matches!(post, Err(ureq::Error::StatusCode(404))), "{post:?}");
    let like = ureq::post(format!("{url}/posts/1/likes")).send_empty();
    assert!(matches!(like, Err(ureq::Error::StatusCode(503))), "{like:?}");
}
