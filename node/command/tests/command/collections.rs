//! Parser tests for hashes, lists, sets and sorted sets.

use scatterhoard_command::{BlockTimeout, Command, Glob, keys_in_transaction, parse, resolve};
use scatterhoard_resp::Args;
use scatterhoard_store::{
    Aggregate, Bounds, CollectionRead, CollectionWrite, Combination, Comparison, Derivation,
    ElementScan, End, ExpireCondition, Expiry, HashRead, HashWrite, LexBound, ListRead, ListWrite,
    MultiKeyRead, MultiKeyWrite, Presence, Read, Sample, ScoreBound, ScoreCondition, Selection,
    SetOperator, SetRead, SetWrite, SortedSetRead, SortedSetWrite, TtlForm, UnixMillis, Write,
};

const NOW: UnixMillis = UnixMillis::new(1_700_000_000_000);

fn words(text: &str) -> Vec<&[u8]> {
    text.split(' ').map(str::as_bytes).collect()
}

#[track_caller]
fn check(request: &str, meaning: Command<'_>) {
    assert_eq!(parse(Args::from(&words(request)), NOW), Ok(meaning), "{request}");
}

#[track_caller]
fn reads(request: &str, op: CollectionRead<'_>) {
    check(request, Command::Read(Read::Collection { key: b"k", op }));
}

#[track_caller]
fn writes(request: &str, op: CollectionWrite<'_>) {
    check(request, Command::Write(Write::Collection { key: b"k", op }));
}

#[track_caller]
fn reads_many(request: &str, op: MultiKeyRead<'_>) {
    check(request, Command::Read(Read::MultiKey(op)));
}

#[track_caller]
fn writes_many(request: &str, op: MultiKeyWrite<'_>) {
    check(request, Command::Write(Write::MultiKey(op)));
}

#[track_caller]
fn stores(request: &str, source: Derivation<'_>) {
    writes_many(request, MultiKeyWrite::Store { to: b"d", source: Box::new(source) });
}

#[test]
fn hashes() {
    let writes = |request, op| writes(request, CollectionWrite::Hash { op });
    let reads = |request, op| reads(request, CollectionRead::Hash(op));
    writes("HSET k a 1 b 2", HashWrite::Set { pairs: vec![(b"a", b"1"), (b"b", b"2")] });
    writes("HINCRBY k a -2", HashWrite::Add { field: b"a", delta: -2 });
    reads("HRANDFIELD k", HashRead::Random(Sample { count: None, with_values: false }));
    let sample = Sample { count: Some(-3), with_values: true };
    reads("HRANDFIELD k -3 withvalues", HashRead::Random(sample));
    let scan = ElementScan { cursor: 7, count: 10, pattern: None, with_values: true };
    reads("HSCAN k 7", HashRead::Scan(scan));
    let scan =
        ElementScan { count: 2, pattern: Some(Glob::new(b"a*")), with_values: false, ..scan };
    reads("HSCAN k 7 MATCH a* NOVALUES COUNT 2", HashRead::Scan(scan));
}

#[test]
fn deadlines_of_fields() {
    let writes = |request, op| writes(request, CollectionWrite::Hash { op });
    let reads = |request, op| reads(request, CollectionRead::Hash(op));
    let expire = |expiry, when| HashWrite::Expire { fields: words("a nx"), expiry, when };
    let at = |millis| Expiry::At(UnixMillis::new(millis));
    writes("HEXPIRE k 2 FIELDS 2 a nx", expire(Expiry::After(2_000), ExpireCondition::Always));
    writes("HPEXPIRE k 0 GT FIELDS 2 a nx", expire(at(0), ExpireCondition::Later));
    writes("HEXPIREAT k 5 FIELDS 2 a nx xx", expire(at(5_000), ExpireCondition::Present));
    writes("HPERSIST k FIELDS 2 a nx", expire(Expiry::Clear, ExpireCondition::Always));
    let form = TtlForm::MillisLeft;
    reads("HPTTL k FIELDS 1 a", HashRead::Deadlines { fields: words("a"), form });

    reads("HGETEX k FIELDS 1 a", HashRead::GetMany { fields: words("a") });
    let get = |expiry| HashWrite::GetExpire { fields: words("a"), expiry };
    writes("HGETEX k PERSIST FIELDS 1 a", get(Expiry::Clear));
    writes("HGETEX k FIELDS 1 a PXAT 9", get(at(9)));
    let set = |expiry, when| HashWrite::SetWithExpiry { pairs: vec![(b"a", b"1")], expiry, when };
    writes("HSETEX k FIELDS 1 a 1", set(Expiry::Clear, Presence::Any));
    writes("HSETEX k FXX KEEPTTL FIELDS 1 a 1", set(Expiry::Keep, Presence::Present));
    writes("HSETEX k PX 9 FIELDS 1 a 1 FNX", set(Expiry::After(9), Presence::Absent));
}

#[test]
fn lists() {
    let writes = |request, op| writes(request, CollectionWrite::List { op });
    let push = |end, only_if_exists| ListWrite::Push { end, values: words("a b"), only_if_exists };
    writes("LPUSH k a b", push(End::Front, false));
    writes("RPUSHX k a b", push(End::Back, true));
    writes("LPOP k", ListWrite::Pop { end: End::Front, count: None });
    writes("RPOP k 0", ListWrite::Pop { end: End::Back, count: Some(0) });
    writes("LINSERT k after p v", ListWrite::Insert { side: End::Back, pivot: b"p", value: b"v" });
    let position = |rank, count, compared_max| {
        CollectionRead::List(ListRead::Position { value: b"v", rank, count, compared_max })
    };
    reads("LPOS k v", position(1, None, 0));
    reads("LPOS k v MAXLEN 9 RANK -2 COUNT 0", position(-2, Some(0), 9));
}

#[test]
fn a_scan_of_a_sorted_set_can_omit_the_scores() {
    let scan = ElementScan { cursor: 0, count: 10, pattern: None, with_values: false };
    reads("ZSCAN k 0 noscores", CollectionRead::SortedSet(SortedSetRead::Scan(scan)));
}

#[test]
fn sets() {
    writes("SPOP k 2", CollectionWrite::Set { op: SetWrite::Pop { count: Some(2), nonce: 0 } });
    let scan = ElementScan { cursor: 0, count: 10, pattern: None, with_values: false };
    reads("SSCAN k 0", CollectionRead::Set(SetRead::Scan(scan)));
    writes_many("SMOVE a b m", MultiKeyWrite::MoveMember { from: b"a", to: b"b", member: b"m" });
    let (operator, keys) = (SetOperator::Difference, || words("a b"));
    reads_many("SDIFF a b", MultiKeyRead::CombineSets { operator, keys: keys() });
    stores("SDIFFSTORE d a b", Derivation::CombineSets { operator, keys: keys() });
    let count = MultiKeyRead::CountCommonInSets { keys: keys(), limit: 3 };
    reads_many("SINTERCARD 2 a b LIMIT 3", count);
}

#[test]
fn scores() {
    let writes = |request, op| writes(request, CollectionWrite::SortedSet { op });
    let add = |when, counts_changed| {
        let members = vec![(1.5, &b"nx"[..]), (f64::NEG_INFINITY, b"b")];
        SortedSetWrite::Add { members, when, counts_changed }
    };
    let when = ScoreCondition { presence: Presence::Present, comparison: Comparison::Less };
    writes("ZADD k 1.5 nx -inf b", add(ScoreCondition::ALWAYS, false));
    writes("ZADD k lt CH xx 0x1.8 nx -inf b", add(when, true));
    let increment = |when| SortedSetWrite::Increment { member: b"m", delta: 2.0, when };
    writes("ZINCRBY k 2 m", increment(ScoreCondition::ALWAYS));
    writes("ZADD k INCR XX LT 2 m", increment(when));
    let rank = SortedSetRead::Rank { member: b"m", from: End::Back, with_score: true };
    reads("ZREVRANK k m WITHSCORE", CollectionRead::SortedSet(rank));
}

#[test]
fn the_minimum_of_a_range_is_its_lower_bound_in_both_directions() {
    let selects = |request, selection, with_scores| {
        reads(request, CollectionRead::SortedSet(SortedSetRead::Range { selection, with_scores }));
    };
    let all = |bounds, from| Selection { bounds, from, offset: 0, limit: -1 };
    let ranks = Bounds::Rank { first: 1, last: -2 };
    selects("ZRANGE k 1 -2 LIMIT 5 -1", all(ranks, End::Front), false);
    selects("ZRANGE k 1 -2 REV", all(ranks, End::Back), false);
    selects("ZREVRANGE k 1 -2 WITHSCORES", all(ranks, End::Back), true);

    let (min, max) = (ScoreBound::Excluded { score: 1.0 }, ScoreBound::Included { score: 2.0 });
    let scores = Bounds::Score { min, max };
    selects("ZRANGEBYSCORE k (1 2", all(scores, End::Front), false);
    let selection = Selection { offset: 3, limit: 4, ..all(scores, End::Back) };
    selects("ZREVRANGEBYSCORE k 2 (1 LIMIT 3 4 WITHSCORES", selection, true);
    stores(
        "ZRANGESTORE d k 2 (1 BYSCORE REV LIMIT 3 4",
        Derivation::Range { key: b"k", selection },
    );

    let bounds = Bounds::Lex { min: LexBound::Included { member: b"a" }, max: LexBound::Highest };
    selects("ZRANGE k [a + BYLEX", all(bounds, End::Front), false);
    selects("ZREVRANGEBYLEX k + [a", all(bounds, End::Back), false);
    let op = SortedSetWrite::RemoveRange { bounds };
    writes("ZREMRANGEBYLEX k [a +", CollectionWrite::SortedSet { op });
}

#[test]
fn combinations_of_sorted_sets() {
    let of = |operator, weights, aggregate| Combination {
        operator,
        keys: words("a b"),
        weights,
        aggregate,
    };
    let combination = of(SetOperator::Difference, vec![], Aggregate::Sum);
    let read = MultiKeyRead::CombineSortedSets { combination, with_scores: true };
    reads_many("ZDIFF 2 a b WITHSCORES", read);
    let combination = of(SetOperator::Union, vec![2.0, -0.5], Aggregate::Max);
    let source = Derivation::CombineSortedSets { combination };
    stores("ZUNIONSTORE d 2 a b AGGREGATE max WEIGHTS 2 -.5", source);
    let count = MultiKeyRead::CountCommonInSortedSets { keys: words("a b"), limit: 0 };
    reads_many("ZINTERCARD 2 a b", count);
}

#[test]
fn a_blocking_command_is_one_attempt() {
    let list = |end, count| MultiKeyWrite::PopFirstList { keys: words("a b"), end, count };
    writes_many("BRPOP a b 0", list(End::Back, None));
    writes_many("LMPOP 2 a b LEFT", list(End::Front, Some(1)));
    writes_many("BLMPOP 1 2 a b RIGHT COUNT 3", list(End::Back, Some(3)));
    let sorted = |end, count| MultiKeyWrite::PopFirstSortedSet { keys: words("a b"), end, count };
    writes_many("BZPOPMIN a b 1", sorted(End::Front, None));
    writes_many("BZMPOP 1 2 a b MAX", sorted(End::Back, Some(1)));
    let (from_end, to_end) = (End::Back, End::Front);
    for request in
        ["RPOPLPUSH a b", "BRPOPLPUSH a b 1", "LMOVE a b RIGHT LEFT", "BLMOVE a b RIGHT LEFT 1"]
    {
        writes_many(request, MultiKeyWrite::MoveElement { from: b"a", to: b"b", from_end, to_end });
    }
}

#[test]
fn only_a_valid_blocking_request_has_a_timeout() {
    for (request, timeout) in [
        ("BLPOP a b 0", Some(BlockTimeout::Never)),
        ("BZPOPMAX a 1.5", Some(BlockTimeout::AfterMillis(1_500))),
        ("BLMOVE a b LEFT LEFT 0.0001", Some(BlockTimeout::AfterMillis(1))),
        ("BLMPOP 2 1 a LEFT COUNT 3", Some(BlockTimeout::AfterMillis(2_000))),
        ("BZMPOP 2 1 a MIN COUNT 3", Some(BlockTimeout::AfterMillis(2_000))),
        ("BLPOP a -1", None),
        ("BLMOVE a b UP LEFT 1", None),
        ("LPOP a 1", None),
    ] {
        let words = words(request);
        let spec = resolve(Args::from(&words)).unwrap();
        assert_eq!(spec.block_timeout(Args::from(&words)), timeout, "{request}");
    }
}

#[test]
fn scripts_and_transactions_know_the_keys() {
    for (request, keys) in [
        ("HSET k a 1", "k"),
        ("BLPOP a b 0", "a b"),
        ("BLMOVE a b LEFT LEFT 0", "a b"),
        ("ZINTER 2 a b WITHSCORES", "a b"),
        ("ZRANGESTORE d k 0 1", "d k"),
        ("SUNIONSTORE d a b", "d a b"),
    ] {
        let request = words(request);
        let args = Args::from(&request);
        assert!(resolve(args).unwrap().is_allowed_in_scripts());
        assert_eq!(Vec::from_iter(keys_in_transaction(&parse(args, NOW).unwrap())), words(keys));
    }
}
