//! Commands for HyperLogLogs.

use scatterhoard_store::{Read, Write};

use super::{read, table, write};

table! { HyperLogLog;
    pfadd "key [element [element ...]]" [Write DenyOom Fast] [RW insert]
        "2.8.9" "Adds elements to a HyperLogLog" complexity "O(n) in the number of elements";
    pfcount "key [key ...]" [Readonly] [RW access]
        "2.8.9" "Estimates the number of distinct elements in HyperLogLogs" complexity "O(n) in the number of keys";
    pfmerge "destkey [sourcekey [sourcekey ...]]" [Write DenyOom] [RW access insert] [RO access]
        "2.8.9" "Adds the elements of other HyperLogLogs to one" complexity "O(n) in the number of keys";
}

parsers! { request;
    pfadd => write(Write::AddToHyperLogLog { key: request.word(1), elements: request.words_from(2) });
    pfcount => read(Read::CountDistinct { keys: request.words_from(1) });
    pfmerge => write(Write::MergeHyperLogLogs { to: request.word(1), sources: request.words_from(2) });
}
