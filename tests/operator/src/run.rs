//! The course of a run: the first start, the acts, the checks, and further restarts.

mod acts;
mod advice;
mod background;
mod checks;
mod hosts;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::deployment::{Deployment, PRODUCTION};
use crate::{Address, Check, Outage, Report, Sequence, Setup, Site, Volume};

const SECOND: Duration = Duration::from_secs(1);

/// The indexes of the deployments.
const ORIGINALS: usize = 0;
const COPIES: usize = 1;

/// Some nodes of one deployment.
#[derive(Clone, Debug)]
struct Group {
    side: usize,
    nodes: Vec<usize>,
}

/// A cut between a group and all other nodes.
struct Isolation {
    group: Group,
    is_total: bool,
}

struct Run<'a> {
    site: &'a mut dyn Site,
    setup: Setup,
    rng: StdRng,
    report: Report,
    sides: Vec<Deployment>,
    /// Each address that was used, with the name of its last deployment.
    addresses: BTreeMap<Address, &'static str>,
    last_volume: Volume,
    /// By the number of their act.
    isolations: BTreeMap<usize, Isolation>,
    harmed_volumes: BTreeSet<Volume>,
    /// The states of DNS that are not published yet, with their times.
    lagging_names: VecDeque<(Duration, BTreeMap<String, Vec<Address>>)>,
    next_election_at: Option<Duration>,
    next_round_at: Duration,
    writes_count: usize,
    /// The kinds of problems that the cluster had before the acts.
    first_warnings: BTreeSet<String>,
    /// Copies have the name and the secret of their originals, in a cluster version that cannot tell them apart.
    may_mix_clusters: bool,
    /// Copies have taken the exclusive names of originals that did not answer at their old addresses. They continue that cluster,
    /// as new pods do.
    may_fork: bool,
    /// Earlier clients may have queued writes, and no worker runs.
    may_have_queued_writes: bool,
}

impl Sequence {
    /// Creates a cluster on an empty site, and runs the acts and all checks.
    pub fn run(&self, site: &mut dyn Site) -> Report {
        let mut run = Run::new(self, site);
        run.launch(ORIGINALS, &run.sides[ORIGINALS].nodes());
        if run.perform_and_check(self) {
            (0..run.sides.len()).for_each(|side| run.check_further_restarts(side));
        }
        run.into_report()
    }

    /// Runs the acts on a cluster without keys, whose nodes `n1`, `n2`, … have the addresses and volumes of their numbers. It has
    /// shown already that it survives restarts.
    pub fn run_on_cluster(&self, site: &mut dyn Site) -> Report {
        let mut run = Run::new(self, site);
        let cluster = &mut run.sides[ORIGINALS];
        cluster.machines.values_mut().for_each(|it| it.down_since = None);
        cluster.promises.allow_sets();
        run.may_have_queued_writes = true;
        run.update_network();
        run.perform_and_check(self);
        run.into_report()
    }
}

impl<'a> Run<'a> {
    fn new(sequence: &Sequence, site: &'a mut dyn Site) -> Self {
        let setup = sequence.setup;
        Self {
            site,
            setup,
            rng: StdRng::seed_from_u64(!sequence.seed),
            report: Report::default(),
            sides: vec![Deployment::new(setup)],
            addresses: (1..=setup.nodes_count).map(|it| (Address(it), PRODUCTION)).collect(),
            last_volume: Volume(setup.nodes_count),
            isolations: BTreeMap::new(),
            harmed_volumes: BTreeSet::new(),
            lagging_names: VecDeque::new(),
            next_election_at: None,
            next_round_at: Duration::ZERO,
            writes_count: 0,
            first_warnings: BTreeSet::new(),
            may_mix_clusters: false,
            may_fork: false,
            may_have_queued_writes: false,
        }
    }

    /// Returns true if all clusters are whole afterwards.
    fn perform_and_check(&mut self, sequence: &Sequence) -> bool {
        if !self.settle(ORIGINALS) {
            return false;
        }
        self.first_warnings = self.warnings(ORIGINALS).into_iter().map(|it| it.0).collect();
        self.next_election_at = self.setup.has_elections.then(|| self.site.now());
        if !self.perform(&sequence.acts) {
            return false;
        }
        self.next_election_at = None;
        if self.sides.get(COPIES).is_some_and(|it| it.is_careless) {
            self.pass(self.setup.replace_after);
            self.end(COPIES, &self.sides[COPIES].nodes(), Outage::PowerCut);
            self.sides.truncate(COPIES);
        }
        let are_whole = self.settle_and_check_writes();
        (0..self.sides.len()).filter(|_| are_whole).for_each(|side| self.check_warnings(side));
        are_whole
    }

    /// Returns true if all clusters have become whole. The operator causes no elections meanwhile.
    fn settle_and_check_writes(&mut self) -> bool {
        let next_election_at = self.next_election_at.take();
        let mut are_whole = true;
        for side in 0..self.sides.len() {
            are_whole &= self.settle(side);
        }
        (0..self.sides.len()).filter(|_| are_whole).for_each(|side| self.check_writes(side));
        self.next_election_at = next_election_at;
        are_whole
    }

    fn into_report(mut self) -> Report {
        (0..self.sides.len()).for_each(|side| self.measure(side));
        self.report
    }

    /// A rolling restart, and the crash of one node.
    fn check_further_restarts(&mut self, side: usize) {
        self.site.note("a rolling restart and a crash follow".to_owned());
        let nodes = self.sides[side].nodes();
        let crash = (nodes[self.rng.random_range(0..nodes.len())], Outage::PowerCut);
        for (node, outage) in nodes.into_iter().map(|it| (it, Outage::Stop)).chain([crash]) {
            self.end(side, &[node], outage);
            self.check_service(side);
            self.launch(side, &[node]);
            if !self.settle(side) {
                return;
            }
        }
        self.check_writes(side);
    }

    fn fail(&mut self, side: usize, check: Check, text: &str) {
        let is_excused = self.may_mix_clusters || self.sides[side].is_careless;
        if !is_excused && !self.report.violations.contains_key(&check) {
            self.site.note(format!("{} fails the check {check:?}", self.sides[side].name));
            let state = self.describe(side);
            let text = format!("{}: {text}{state}", self.sides[side].name);
            self.report.violations.insert(check, text);
        }
    }
}
