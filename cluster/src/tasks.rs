//! Tasks with one owner, which can wait for all of them.

use futures_util::future::BoxFuture;
use tokio_util::task::TaskTracker;

/// The tasks of one component. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Tasks(TaskTracker);

impl Tasks {
    /// Starts a task in the current runtime.
    ///
    /// Boxes the future, so that tokio's code for tasks is compiled once. Otherwise it is compiled for each type of
    /// future, and each `poll` with it, twice: for both kinds of runtimes.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.spawn_boxed(Box::pin(task));
    }

    /// Returns a future that counts as one of the tasks, for another runtime or executor.
    pub fn track(&self, task: impl Future<Output = ()> + Send + 'static) -> BoxFuture<'static, ()> {
        Box::pin(self.0.track_future(task))
    }

    fn spawn_boxed(&self, task: BoxFuture<'static, ()>) {
        self.0.spawn(task);
    }

    /// Waits until all tasks have finished, including those that are started meanwhile.
    pub async fn wait(&self) {
        self.0.close();
        self.0.wait().await;
    }
}
