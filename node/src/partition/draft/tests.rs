use proptest::prelude::*;
use scatterhoard_command::{Command, parse};
use scatterhoard_resp::Args;
use scatterhoard_store::{Read, TtlForm, encode_header};

use super::*;

const KEYS: [&str; 3] = ["a", "b", "c"];

/// `1` and `2` stand for keys.
const WRITES: [&str; 22] = [
    "SET 1 7",
    "SET 1 x PX 15",
    "SET 1 y NX GET",
    "INCR 1",
    "APPEND 1 3",
    "PEXPIRE 1 25",
    "PERSIST 1",
    "DEL 1 2",
    "MSET 1 m 2 n",
    "MSETNX 1 o 2 p",
    "RENAME 1 2",
    "RENAMENX 1 2",
    "COPY 1 2 REPLACE",
    "BITOP XOR 1 1 2",
    "SETBIT 1 9 0",
    "PFADD 1 x",
    "PFADD 1 y z",
    "PFMERGE 1 2",
    "BF.ADD 1 item",
    "BF.INSERT 1 CAPACITY 3 ITEMS item",
    "INCREX 1 BYINT 3 UBOUND 9 PX 15 ENX",
    "HOARD.SET 1 tagged",
];

fn with_write<T>(line: &str, keys: [String; 2], run: impl FnOnce(&Write<'_>) -> T) -> Option<T> {
    let word = |word| match word {
        "1" => keys[0].as_bytes(),
        "2" => keys[1].as_bytes(),
        other => other.as_bytes(),
    };
    let words: Vec<_> = line.split(' ').map(word).collect();
    let Command::Write(write) = parse(Args::from(&words), UnixMillis::new(1)).ok()? else {
        unreachable!()
    };
    Some(run(&write))
}

fn header(millis: u64) -> Vec<u8> {
    let mut entry = Vec::new();
    encode_header(&mut entry, UnixMillis::new(millis));
    entry
}

fn draft_after(store: &Arc<Mutex<Store>>, earlier: &[(u64, Bytes)], millis: u64) -> Draft {
    let budget = ReplayBudget::UNLIMITED;
    Draft::new(Arc::clone(store), earlier.to_vec(), header(millis), budget).unwrap()
}

fn new_store() -> Store {
    Store::new(SlotRange::ALL, 1, 1 << 20)
}

fn state_of(store: &Store, key: &str, now: UnixMillis) -> [Reply<'static>; 3] {
    let key = key.as_bytes();
    let reads =
        [Read::Get { key }, Read::Encoding { key }, Read::Deadline { key, form: TtlForm::AtMilli }];
    reads.map(|read| store.read_across_slots(&read, now).into_owned())
}

proptest! {
    #[test]
    fn a_draft_is_the_same_whenever_the_earlier_entries_are_applied(
        entries in prop::collection::vec(
            (
                prop::sample::select(&[0, 0, 10][..]),
                prop::collection::vec((0..WRITES.len(), [0..3_usize, 0..3], [prop::bool::weighted(0.2); 2]), 0..6),
            ),
            1..9,
        ),
    ) {
        let [late, current] = [(); 2].map(|()| Arc::new(Mutex::new(new_store())));
        let mut log = Vec::<(u64, Bytes)>::new();
        let mut millis = 1;
        for (index, (pause, writes)) in (1..).zip(entries) {
            millis += pause;
            let mut drafts = [draft_after(&late, &log, millis), draft_after(&current, &[], millis)];
            for (line, keys, [is_rolled_back, applies]) in writes {
                let applied = late.lock().applied_index() as usize;
                if let Some((index, entry)) = log.get(applied).filter(|_| applies) {
                    late.lock().apply(*index, entry, None).unwrap();
                }
                let [replayed, direct] = drafts.each_mut().map(|draft| {
                    let size = draft.size();
                    let keys = keys.map(|it| KEYS[it].to_owned());
                    let reply = with_write(WRITES[line], keys, |it| draft.add(it, usize::MAX));
                    if is_rolled_back {
                        draft.roll_back(size);
                    }
                    (reply, draft.size().steps_count, draft.overlay.first_version())
                });
                prop_assert_eq!(replayed, direct, "{}", WRITES[line]);
            }
            let [replayed, direct] = drafts.map(Draft::into_entry);
            current.lock().apply(index, &direct, None).unwrap();
            log.push((index, replayed.into()));
        }
    }

    #[test]
    fn effects_across_slots_equal_the_same_writes_in_one_slot(
        entries in prop::collection::vec(
            prop::collection::vec((0..WRITES.len(), [0..3_usize, 0..3], prop::bool::weighted(0.2)), 0..8),
            1..6,
        ),
    ) {
        let (store, mut model, mut model_index) = (Arc::new(Mutex::new(new_store())), new_store(), 0);
        let tagged = |key: usize| format!("{{t}}{}", KEYS[key]);
        for (index, writes) in (1..).zip(entries) {
            let mut draft = draft_after(&store, &[], 10 * index);
            for (line, keys, is_rolled_back) in writes {
                let (line, size) = (WRITES[line], draft.size());
                let reply = with_write(line, keys.map(|it| KEYS[it].to_owned()), |it| draft.add(it, usize::MAX));
                if is_rolled_back {
                    draft.roll_back(size);
                    continue;
                }
                let (mut entry, mut replies, slot) = (header(10 * index), Vec::new(), Slot::for_key(b"t"));
                with_write(line, keys.map(tagged), |it| encode_write(&mut entry, slot, it));
                model_index += 1;
                model.apply(model_index, &entry, Some(&mut replies)).unwrap();
                prop_assert_eq!(reply.and_then(Result::ok), replies.pop(), "{}", line);
            }
            let (now, steps_count, mut replies) = (draft.time(), draft.size().steps_count, Vec::new());
            store.lock().apply(index, &draft.into_entry(), Some(&mut replies)).unwrap();
            prop_assert_eq!(replies.len(), steps_count);
            for (number, key) in KEYS.iter().enumerate() {
                prop_assert_eq!(state_of(&store.lock(), key, now), state_of(&model, &tagged(number), now));
            }
        }
    }
}

#[test]
fn a_watched_key_is_changed_by_writes_and_expiry_but_not_by_failed_writes() {
    let cases = [
        ("SET 1 x", "SET 1 x", true),
        ("SET 1 x", "SET 1 y NX", false),
        ("SET 1 x", "INCR 1", false),
        ("SET 2 x", "DEL 1 2", false),
        ("SET 1 x", "COPY 1 2", false),
        ("SET 1 x", "RENAME 1 2", true),
        ("SET 1 x PX 5", "SET 2 x", true),
        ("BF.ADD 1 x", "BF.ADD 1 y", true),
        ("SET 1 x", "GETEX 1 PERSIST", false),
        ("SET 1 x PX 50", "GETEX 1 PERSIST", true),
        ("RPUSH 1 x", "LTRIM 1 0 -1", true),
        ("RPUSH 2 x", "LTRIM 1 0 -1", false),
        ("XADD 1 5 f v", "XSETID 1 9", false),
        ("XADD 1 5 f v", "XGROUP CREATE 1 g 0", false),
        ("XADD 2 5 f v", "XGROUP CREATE 1 g 0 MKSTREAM", true),
        ("XGROUP CREATE 1 g 0 MKSTREAM", "XREADGROUP GROUP g c STREAMS 1 >", false),
        ("XGROUP CREATE 1 g 0 MKSTREAM", "XADD 1 5 f v", true),
    ];
    for (before, after, is_changed) in cases {
        let store = Arc::new(Mutex::new(new_store()));
        let draft_at = |millis| draft_after(&store, &[], millis);
        let written = |millis, line| {
            let mut draft = draft_at(millis);
            with_write(line, ["a", "b"].map(String::from), |it| draft.add(it, usize::MAX))
                .unwrap()
                .unwrap();
            draft
        };
        let apply =
            |index, draft: Draft| store.lock().apply(index, &draft.into_entry(), None).unwrap();
        apply(1, written(10, before));
        let watch = draft_at(10).view(|overlay, store| overlay.watch(store, b"a"));
        let has_changed =
            |draft: &Draft| !draft.view(|overlay, store| overlay.is_unchanged(store, b"a", watch));
        let draft = written(20, after);
        assert_eq!(has_changed(&draft), is_changed, "{after} in the same entry");
        apply(2, draft);
        assert_eq!(has_changed(&draft_at(20)), is_changed, "{after} in an earlier entry");
    }
}
