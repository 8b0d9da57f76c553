//! The recorded messages of `MONITOR`.

use scatterhoard_recorded::{Transcript, assert_all_occur};

use super::Action::{Close, Open, Poll, TakeCalls};
use super::MonitorRequest;
use super::MonitorResponse::{Lines, Opened, TooSlow, UnknownReader};

#[test]
fn messages_are_those_of_0_1_1() {
    let mut transcript = Transcript::open("0.1.1/monitor.txt");
    let actions = [Open, Poll { offset: 9 }, Close, TakeCalls];
    assert_all_occur!(actions; Open, Poll { .. }, Close, TakeCalls);
    transcript.check_layouts("requests", &actions.map(|action| MonitorRequest { id: 7, action }));
    let responses =
        [Opened { offset: 9 }, Lines { lines: "+a\r\n".into() }, UnknownReader, TooSlow];
    assert_all_occur!(responses; Opened { .. }, Lines { .. }, UnknownReader, TooSlow);
    transcript.check_layouts("responses", &responses);
}
