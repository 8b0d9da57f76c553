//! The users in the cluster map, which the controller stores without interpreting them.

use scatterhoard_command::acl::UserTable;
use scatterhoard_recorded::Transcript;

#[test]
fn users_have_the_recorded_form() {
    let mut table = UserTable::default();
    for (id, block) in (100..).zip(Transcript::open("0.1.1/users.txt").blocks()) {
        let earlier = table.clone();
        let words: Vec<_> = block.input().split(' ').map(str::as_bytes).collect();
        table.set(words[0], &words[1..], None).unwrap();
        table.assign_ids(&earlier, id);
        let encoded = table.encode().unwrap();
        block.check("encoded", &encoded.escape_ascii().to_string());
        assert_eq!(UserTable::decode(&encoded), table, "{}", block.place());
    }
}
