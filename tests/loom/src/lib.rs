//! Tries the channels and the executor of `replication/src/runtime/` in all orders of threads with up to three preemptions.
//! Their source files are compiled with the primitives of loom.

#![cfg(test)]
#![expect(dead_code, reason = "the included files have more than these tests need")]

#[path = "../../../replication/src/runtime/executor.rs"]
mod executor;
#[path = "../../../replication/src/runtime/mpsc.rs"]
mod mpsc;
mod sync;
#[path = "../../../replication/src/runtime/watch.rs"]
mod watch;

use futures_util::FutureExt;
use openraft_rt::{
    MpscReceiver, MpscSender, MpscWeakSender, RecvError, TryRecvError, Watch, WatchReceiver,
    WatchSender,
};

use crate::executor::Executor;
use crate::sync::{Handle, block_on};

fn check(test: fn()) {
    let mut model = loom::model::Builder::new();
    model.preemption_bound.get_or_insert(3);
    model.check(move || {
        test();
        Handle::join_all();
    });
}

fn spawn(task: impl Future<Output = ()> + Send + 'static) {
    Handle.spawn(Box::pin(task));
}

fn receive_all(mut receiver: mpsc::Receiver<u8>) -> Vec<u8> {
    let mut all = Vec::from_iter(std::iter::from_fn(|| block_on(receiver.recv())));
    all.sort_unstable();
    all
}

#[test]
fn each_message_arrives_before_the_end_of_a_full_channel() {
    check(|| {
        let (sender, receiver) = mpsc::channel(1);
        for (number, sender) in [(1, sender.clone()), (2, sender)] {
            spawn(async move { sender.send(number).await.unwrap() });
        }
        assert_eq!(receive_all(receiver), [1, 2]);
    });
}

#[test]
fn a_receiver_that_has_stopped_waiting_finds_the_message() {
    check(|| {
        let (sender, mut receiver) = mpsc::channel(1);
        assert_eq!(receiver.recv().now_or_never(), None);
        spawn(async move { sender.try_send(1).unwrap() });
        let early = receiver.try_recv();
        assert_ne!(early, Err(TryRecvError::Disconnected));
        assert_eq!(Vec::from_iter(early.into_iter().chain(receive_all(receiver))), [1]);
    });
}

#[test]
fn a_waiting_sender_fails_if_the_receiver_is_dropped() {
    check(|| {
        let (sender, receiver) = mpsc::channel(1);
        sender.try_send(1).unwrap();
        spawn(async move { drop(receiver) });
        assert!(block_on(sender.send(2)).is_err());
    });
}

#[test]
fn a_weak_sender_does_not_reopen_a_channel() {
    check(|| {
        let (sender, mut receiver) = mpsc::channel(1);
        let weak = sender.downgrade();
        spawn(async move { drop(sender) });
        spawn(async move { weak.upgrade().into_iter().for_each(|it| it.try_send(1).unwrap()) });
        while block_on(receiver.recv()).is_some() {}
        Handle::join_all();
        assert_eq!(receiver.try_recv(), Err(TryRecvError::Disconnected));
    });
}

#[test]
fn each_watcher_is_woken_by_a_change() {
    check(|| {
        let (sender, receiver) = watch::Channels::channel(0);
        for mut receiver in [receiver.clone(), receiver] {
            spawn(async move {
                receiver.changed().await.unwrap();
                assert_eq!(*receiver.borrow_watched(), 1);
            });
        }
        sender.send(1).unwrap();
        Handle::join_all();
    });
}

#[test]
fn a_watcher_sees_the_last_value_before_the_end() {
    check(|| {
        let (sender, mut receiver) = watch::Channels::channel(0);
        spawn(async move { (1..=2).for_each(|number| sender.send(number).unwrap()) });
        let mut last = 0;
        while block_on(receiver.changed()).is_ok() {
            last = *receiver.borrow_and_update();
        }
        assert_eq!(last, 2);
    });
}

#[test]
fn a_watcher_that_gives_up_leaves_the_others_registered() {
    check(|| {
        let (sender, mut receiver) = watch::Channels::channel(0);
        let mut impatient = receiver.clone();
        spawn(
            async move { assert_ne!(impatient.changed().now_or_never(), Some(Err(RecvError(())))) },
        );
        spawn(async move { receiver.changed().await.unwrap() });
        sender.send(1).unwrap();
        Handle::join_all();
    });
}

#[test]
fn a_task_is_woken_while_its_executor_runs_or_sleeps() {
    check(|| {
        let (executor, (sender, mut receiver)) = (Executor::new(Handle), mpsc::channel(1));
        executor.spawn(Box::pin(async move {
            assert_eq!([receiver.recv().await, receiver.recv().await], [Some(1), Some(2)]);
        }));
        (1..=2).for_each(|number| block_on(sender.send(number)).unwrap());
        Handle::join_all();
    });
}

#[test]
fn a_task_runs_if_it_is_spawned_while_the_last_one_ends() {
    check(|| {
        let (executor, (sender, mut receiver)) = (Executor::new(Handle), mpsc::channel(1));
        executor.spawn(Box::pin(async {}));
        executor.spawn(Box::pin(async move { assert_eq!(receiver.recv().await, Some(1)) }));
        sender.try_send(1).unwrap();
        Handle::join_all();
    });
}
