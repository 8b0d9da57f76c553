//! Regenerates `openapi.json`.

fn main() -> std::io::Result<()> {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/openapi.json");
    std::fs::write(path, scatterhoard_api::openapi::generate())
}
