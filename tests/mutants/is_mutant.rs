
/// Returns true if the variable `MUTANT` selects this bug. `scripts/mutants` appends this function to each crate that a
/// patch changes.
fn is_mutant(name: &str) -> bool {
    static SELECTED: std::sync::OnceLock<String> = std::sync::OnceLock::new();
    SELECTED.get_or_init(|| std::env::var("MUTANT").unwrap_or_default()) == name
}
