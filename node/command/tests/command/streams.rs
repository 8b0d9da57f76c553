//! Tests of the commands for streams, from the request to the encoded reply.

use scatterhoard_command::{
    BlockTimeout, Command, encode_error, encode_reply, first_stream_id_index, parse, resolve,
};
use scatterhoard_resp::{Args, Encoder, Protocol};
use scatterhoard_ring::{Slot, SlotRange};
use scatterhoard_store::{Step, Store, UnixMillis, encode_header, encode_step};

const NOW: UnixMillis = UnixMillis::new(1_700_000_000_000);

fn words(text: &str) -> Vec<&[u8]> {
    text.split(' ').map(str::as_bytes).collect()
}

/// Executes a request. All keys are put into one slot. Line ends in the reply become spaces.
fn execute(store: &mut Store, request: &str, protocol: Protocol) -> String {
    let (slot, mut out) = (Slot::for_key(b""), Vec::new());
    let encoder = &mut Encoder::new(&mut out, protocol);
    match parse(Args::from(&words(request)), NOW) {
        Ok(Command::Read(read)) => encode_reply(encoder, &store.read(slot, &read, NOW)),
        Ok(Command::Write(write)) => {
            let (mut entry, mut replies) = (Vec::new(), Vec::new());
            encode_header(&mut entry, NOW);
            encode_step(&mut entry, &Step { slot, write });
            store
                .apply(store.applied_index() + 1, &entry, Some(&mut replies))
                .expect("we wrote it");
            encode_reply(encoder, &replies[0]);
        }
        Ok(other) => panic!("{other:?} is not for a store"),
        Err(error) => encode_error(encoder, &error),
    }
    String::from_utf8_lossy(&out).trim_end().replace("\r\n", " ")
}

#[test]
fn the_replies_are_those_of_redis() {
    let mut store = Store::new(SlotRange::ALL, 1, 1 << 20);
    let mut protocol = Protocol::Resp2;
    for line in
        include_str!("redis-7.2.11-streams.txt").lines().filter(|line| !line.starts_with('#'))
    {
        match line.split_once(" => ") {
            Some((request, reply)) => {
                assert_eq!(execute(&mut store, request, protocol), reply, "{request}")
            }
            None if line == "hello 3" => protocol = Protocol::Resp3,
            None => panic!("{line} has no reply"),
        }
    }
}

#[test]
fn a_plus_reads_the_last_entry_that_exists() {
    let mut store = Store::new(SlotRange::ALL, 1, 1 << 20);
    let mut run = |request| execute(&mut store, request, Protocol::Resp3);
    for request in ["xadd k 1 a 1", "xadd k 2 b 2", "xadd k 3 c 3", "xdel k 3"] {
        run(request);
    }
    assert_eq!(run("xread count 5 streams k n + +"), "%1 $1 k *1 *2 $3 2-0 *2 $1 b $1 2");
    run("xtrim k maxlen 0");
    assert_eq!(run("xread streams k +"), "_");
}

#[test]
fn reads_block_only_with_the_option() {
    for (request, timeout) in [
        ("xread streams block 5", None),
        ("xread block 0 streams k $", Some(BlockTimeout::Never)),
        ("xreadgroup group block 7 block 5 streams k >", Some(BlockTimeout::AfterMillis(5))),
    ] {
        let words = words(request);
        let args = Args::from(&words);
        let spec = resolve(args).expect("a command");
        assert_eq!(spec.block_timeout(args), timeout, "{request}");
    }
}

#[test]
fn the_ids_are_the_second_half_of_the_words_after_streams() {
    for (request, index) in [
        ("xread count 1 streams a streams $ 0", Some(6)),
        ("xreadgroup group streams streams streams k >", Some(6)),
        ("xread streams a b 0", None),
        ("mget streams a 0", None),
    ] {
        assert_eq!(first_stream_id_index(Args::from(&words(request))), index, "{request}");
    }
}
