//! The fuzz target for data files.

use scatterhoard_replication::copy::file_with_records;

use super::{read_store, verify};

/// Reads the bytes as a file, and as the records of a file with the right checksums.
pub fn data_file(bytes: &[u8]) {
    for file in [bytes, &file_with_records(bytes)] {
        if let Ok((header, store)) = read_store(file) {
            assert_eq!(verify(file).ok(), Some(header));
            assert_eq!(store.usage(), store.recount());
        }
    }
}

#[cfg(test)]
mod tests {
    use scatterhoard_fuzz::run_bounded;

    use super::*;

    /// The records of all batches of a file.
    fn records(file: &[u8]) -> Vec<u8> {
        let (mut rest, mut records) = (&file[28..], Vec::new());
        while let Some(&length) = rest.first_chunk() {
            let batch;
            (batch, rest) = rest.split_at(32 + u64::from_be_bytes(length) as usize);
            records.extend(&batch[32..]);
        }
        records
    }

    #[test]
    fn no_data_file_causes_a_panic() {
        let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/recorded/data-1");
        let files =
            std::fs::read_dir(folder).unwrap().map(|it| std::fs::read(it.unwrap().path()).unwrap());
        let seeds =
            Vec::from_iter(files.filter(|it| read_store(&it[..]).is_ok()).map(|it| records(&it)));
        assert!(
            seeds.len() > 1
                && seeds.iter().all(|it| read_store(&file_with_records(it)[..]).is_ok())
        );
        run_bounded("data_file", &seeds, data_file);
    }
}
