//! A producer, which `scripts/release-binary COMMIT producer` also builds with the libraries of a release. Its arguments
//! are addresses of nodes. For each line of input, an id, it likes that post, and prints the id with the outcome.

use scatterhoard_writes::{Counter, Reason, WriteError, Writes};

#[tokio::main]
async fn main() -> Result<(), Reason> {
    let writes = Writes::connect(std::env::args().skip(1).collect::<Vec<_>>()).await?;
    println!("connected");
    for line in std::io::stdin().lines() {
        let id: i64 = line?.parse()?;
        let writes = writes.clone();
        tokio::spawn(async move {
            match writes.add(Counter::new("posts", "likes").row("id", id), 1).await {
                Ok(()) => println!("{id} acknowledged"),
                Err(WriteError::InDoubt(_)) => println!("{id} in doubt"),
                Err(_) => println!("{id} failed"),
            }
        });
    }
    Ok(())
}
