//! Tests of the memory limit for one connection.

use scatterhoard_cluster::{Network, SystemNet};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::*;
use crate::server::buffer;
use crate::server::dispatch::batch::{self, tests::node};

#[tokio::test]
async fn a_request_beyond_the_memory_budget_is_rejected() {
    let node = node().await;
    let mut all = BudgetShare::new(&node.core.clients.buffers);
    all.resize(buffer::FREE_BYTES + buffer::SHARED_BYTES_MAX).unwrap();

    let mut stream = SystemNet.connect(node.addresses().endpoints().listen).await.unwrap();
    stream.write_all(b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$2000000\r\n").await.unwrap();
    stream.write_all(&vec![b'v'; 1_000_000]).await.unwrap();
    let mut reply = Vec::new();
    stream.read_to_end(&mut reply).await.unwrap();
    let reply = String::from_utf8(reply).unwrap();
    let expected =
        "-ERR clients' requests and replies take too much memory on this node, try again later";
    assert_eq!(reply.trim_end(), expected);

    drop(all);
    let mut stream = SystemNet.connect(node.addresses().endpoints().listen).await.unwrap();
    let set = batch::tests::request(&[b"SET", b"k", &vec![b'v'; 2_000_000]]);
    stream.write_all(&set).await.unwrap();
    let mut reply = [0; 5];
    stream.read_exact(&mut reply).await.unwrap();
    assert_eq!(&reply, b"+OK\r\n");
    node.shutdown().await;
}
