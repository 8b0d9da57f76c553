//! Geo commands.

use scatterhoard_store::{
    Derivation, DistanceUnit, End, GeoCenter, GeoDetails, GeoPosition, GeoRead, GeoSearch,
    GeoShape, GeoStorage, MultiKeyWrite, SortedSetRead, SortedSetWrite, Write,
};

use super::{
    Options, Parsed, Request,
    collections::PER_RETURNED,
    find_option, is_option,
    sorted_sets::{self, LOGARITHMIC_EACH, score_condition},
    table,
};
use crate::{
    CommandError,
    error::{ECHO_CHARS_MAX, printable},
    number,
};

const SEARCH: &str = "O(n log n) in the number of members in and near the area";

table! { Geo;
    geoadd "key [NX|XX] [CH] longitude latitude member [longitude latitude member ...]" [Write DenyOom] [RW update]
        "3.2.0" "Sets the positions of members of a sorted set" complexity LOGARITHMIC_EACH;
    geopos "key [member [member ...]]" [Readonly] [RO access] "3.2.0" "Returns the positions of members"
        complexity PER_RETURNED;
    geohash "key [member [member ...]]" [Readonly] [RO access] "3.2.0" "Returns the geohashes of members"
        complexity PER_RETURNED;
    geodist "key member1 member2 [M|KM|FT|MI]" [Readonly] [RO access]
        "3.2.0" "Returns the distance between two members";
    geosearch "key <FROMMEMBER member|FROMLONLAT longitude latitude> \
        <BYRADIUS radius <M|KM|FT|MI>|BYBOX width height <M|KM|FT|MI>> \
        [ASC|DESC] [COUNT count [ANY]] [WITHCOORD] [WITHDIST] [WITHHASH]"
        [Readonly] [RO access] "6.2.0" "Returns the members in a circle or a rectangle" complexity SEARCH;
    geosearchstore(geosearch) "destination source <FROMMEMBER member|FROMLONLAT longitude latitude> \
        <BYRADIUS radius <M|KM|FT|MI>|BYBOX width height <M|KM|FT|MI>> [ASC|DESC] [COUNT count [ANY]] [STOREDIST]"
        [Write DenyOom] [OW update] [RO access] "6.2.0" "Sets a key to the members in a circle or a rectangle"
        complexity SEARCH;
    georadius "key longitude latitude radius <M|KM|FT|MI> [WITHCOORD] [WITHDIST] [WITHHASH] [COUNT count [ANY]] \
        [ASC|DESC] [STORE destination|STOREDIST destination]"
        [Write DenyOom] [RO access] "3.2.0" "Returns or stores the members near a position" complexity SEARCH
        deprecated "6.2.0" "GEOSEARCH and GEOSEARCHSTORE";
    georadius_ro(georadius) "key longitude latitude radius <M|KM|FT|MI> [WITHCOORD] [WITHDIST] [WITHHASH] \
        [COUNT count [ANY]] [ASC|DESC]"
        [Readonly] [RO access] "3.2.10" "Returns the members near a position" complexity SEARCH
        deprecated "6.2.0" "GEOSEARCH";
    georadiusbymember "key member radius <M|KM|FT|MI> [WITHCOORD] [WITHDIST] [WITHHASH] [COUNT count [ANY]] \
        [ASC|DESC] [STORE destination|STOREDIST destination]"
        [Write DenyOom] [RO access] "3.2.0" "Returns or stores the members near a member" complexity SEARCH
        deprecated "6.2.0" "GEOSEARCH and GEOSEARCHSTORE";
    georadiusbymember_ro(georadiusbymember) "key member radius <M|KM|FT|MI> [WITHCOORD] [WITHDIST] [WITHHASH] \
        [COUNT count [ANY]] [ASC|DESC]"
        [Readonly] [RO access] "3.2.10" "Returns the members near a member" complexity SEARCH
        deprecated "6.2.0" "GEOSEARCH";
}

parsers! { request;
    geopos => read(request, GeoRead::Positions { members: request.words_from(2) });
    geohash => read(request, GeoRead::Hashes { members: request.words_from(2) });
}

const UNITS: [(&str, DistanceUnit); 4] = [
    ("M", DistanceUnit::Meters),
    ("KM", DistanceUnit::Kilometers),
    ("FT", DistanceUnit::Feet),
    ("MI", DistanceUnit::Miles),
];

fn read<'a>(request: Request<'a>, op: GeoRead<'a>) -> Parsed<'a> {
    sorted_sets::read(request, SortedSetRead::Geo(op))
}

fn geoadd(request: Request<'_>) -> Parsed<'_> {
    const FLAGS: [&str; 3] = ["NX", "XX", "CH"];
    let (mut given, mut first) = ([false; FLAGS.len()], 2);
    for word in request.options_from(first) {
        let Some(flag) = FLAGS.iter().position(|flag| is_option(word, flag)) else { break };
        given[flag] = true;
        first += 1;
    }
    let ([nx, xx, counts_changed], mut words) = (given, request.options_from(first));
    if words.remaining() == 0 || !words.remaining().is_multiple_of(3) || nx && xx {
        return Err(CommandError::Syntax);
    }
    let mut members = Vec::with_capacity(words.remaining() / 3);
    while words.remaining() > 0 {
        members.push((words.position_on_earth()?.score(), words.value()?));
    }
    let when = score_condition([nx, xx, false, false])?;
    sorted_sets::write(request, SortedSetWrite::Add { members, when, counts_changed })
}

fn geodist(request: Request<'_>) -> Parsed<'_> {
    let unit = match request.len() {
        4 => DistanceUnit::Meters,
        5 => request.options_from(4).unit()?,
        _ => return Err(CommandError::Syntax),
    };
    read(request, GeoRead::Distance { members: [request.word(2), request.word(3)], unit })
}

fn georadius(request: Request<'_>) -> Parsed<'_> {
    let mut words = request.options_from(2);
    radius_search(request, GeoCenter::Position { position: words.position_on_earth()? }, words)
}

fn georadiusbymember(request: Request<'_>) -> Parsed<'_> {
    radius_search(request, GeoCenter::Member { member: request.word(2) }, request.options_from(3))
}

/// Parses the words after the center.
fn radius_search<'a>(
    request: Request<'a>,
    center: GeoCenter<'a>,
    mut words: Options<'a>,
) -> Parsed<'a> {
    let area = words.circle()?;
    let mut options = SearchOptions::default();
    options.storage.is_radius_command = true;
    while let Some(word) = words.next() {
        match find_option(word, &[("STORE", false), ("STOREDIST", true)]) {
            Some(has_distances) if request.spec.is_write() => {
                options.destination = Some(words.value()?);
                options.storage.has_distances = has_distances;
            }
            _ => options.parse(word, &mut words)?,
        }
    }
    options.check_details("STORE option in GEORADIUS")?;
    options.into_command(request, request.word(1), center, area)
}

/// Also parses `GEOSEARCHSTORE`.
fn geosearch(request: Request<'_>) -> Parsed<'_> {
    let destination = request.spec.is_write().then(|| request.word(1));
    let mut options = SearchOptions { destination, ..SearchOptions::default() };
    let mut words = request.options_from(1 + usize::from(destination.is_some()));
    let (key, mut center, mut area) = (words.value()?, None, None);
    while let Some(word) = words.next() {
        let is =
            |option, values_count| is_option(word, option) && words.remaining() >= values_count;
        // An option may be repeated, but not follow its alternative.
        if is("FROMMEMBER", 1) && !matches!(center, Some(GeoCenter::Position { .. })) {
            center = Some(GeoCenter::Member { member: words.value()? });
        } else if is("FROMLONLAT", 2) && !matches!(center, Some(GeoCenter::Member { .. })) {
            center = Some(GeoCenter::Position { position: words.position_on_earth()? });
        } else if is("BYRADIUS", 2) && !matches!(area, Some((GeoShape::Rectangle { .. }, _))) {
            area = Some(words.circle()?);
        } else if is("BYBOX", 3) && !matches!(area, Some((GeoShape::Circle { .. }, _))) {
            area = Some(words.rectangle()?);
        } else if is("STOREDIST", 0) && destination.is_some() {
            options.storage.has_distances = true;
        } else {
            options.parse(word, &mut words)?;
        }
    }
    options.check_details("GEOSEARCHSTORE")?;
    let missing = |alternatives| {
        let name = printable(request.word(0), ECHO_CHARS_MAX);
        CommandError::Geo(format!("exactly one of {alternatives} can be specified for {name}"))
    };
    let center = center.ok_or_else(|| missing("FROMMEMBER or FROMLONLAT"))?;
    let area = area.ok_or_else(|| missing("BYRADIUS and BYBOX"))?;
    options.into_command(request, key, center, area)
}

/// The options that all searches have.
#[derive(Default)]
struct SearchOptions<'a> {
    details: GeoDetails,
    order: Option<End>,
    count: Option<u64>,
    stops_early: bool,
    destination: Option<&'a [u8]>,
    storage: GeoStorage,
}

impl<'a> SearchOptions<'a> {
    fn parse(&mut self, word: &[u8], words: &mut Options<'a>) -> Result<(), CommandError> {
        if is_option(word, "WITHDIST") {
            self.details.distance = true;
        } else if is_option(word, "WITHHASH") {
            self.details.score = true;
        } else if is_option(word, "WITHCOORD") {
            self.details.position = true;
        } else if is_option(word, "ANY") {
            self.stops_early = true;
        } else if is_option(word, "COUNT") {
            let count = u64::try_from(words.integer()?).ok().filter(|&count| count > 0);
            self.count = Some(count.ok_or(CommandError::Argument("COUNT must be > 0"))?);
        } else {
            let order = find_option(word, &[("ASC", End::Front), ("DESC", End::Back)]);
            self.order = Some(order.ok_or(CommandError::Syntax)?);
        }
        Ok(())
    }

    /// Rejects details in a search that is stored.
    fn check_details(&self, subject: &str) -> Result<(), CommandError> {
        if self.destination.is_some() && self.details != GeoDetails::default() {
            let text = "is not compatible with WITHDIST, WITHHASH and WITHCOORD options";
            return Err(CommandError::Geo(format!("{subject} {text}")));
        }
        Ok(())
    }

    fn into_command(
        self,
        request: Request<'a>,
        key: &'a [u8],
        center: GeoCenter<'a>,
        (shape, unit): (GeoShape, DistanceUnit),
    ) -> Parsed<'a> {
        let Self { details, order, count, stops_early, destination, storage } = self;
        if stops_early && count.is_none() {
            return Err(CommandError::Argument("the ANY argument requires COUNT argument"));
        }
        // Without `ANY`, `COUNT` selects the nearest members.
        let order = order.or((count.is_some() && !stops_early).then_some(End::Front));
        let search = GeoSearch { center, shape, unit, order, count, stops_early };
        let Some(to) = destination else {
            return read(request, GeoRead::Search { search: Box::new(search), details });
        };
        let source = Box::new(Derivation::GeoSearch { key, search, storage });
        super::write(Write::MultiKey(MultiKeyWrite::Store { to, source }))
    }
}

impl Options<'_> {
    /// Parses `longitude latitude`.
    fn position_on_earth(&mut self) -> Result<GeoPosition, CommandError> {
        let mut degrees = || number::float_in_range(self.value()?).ok_or(CommandError::NotAFloat);
        let (longitude, latitude) = (degrees()?, degrees()?);
        Some(GeoPosition { longitude, latitude }).filter(|it| it.is_valid()).ok_or_else(|| {
            CommandError::Geo(format!(
                "invalid longitude,latitude pair {longitude:.6},{latitude:.6}"
            ))
        })
    }

    /// Parses `radius unit`.
    fn circle(&mut self) -> Result<(GeoShape, DistanceUnit), CommandError> {
        let radius = self.length("need numeric radius")?;
        if radius < 0.0 {
            return Err(CommandError::Argument("radius cannot be negative"));
        }
        Ok((GeoShape::Circle { radius }, self.unit()?))
    }

    /// Parses `width height unit`.
    fn rectangle(&mut self) -> Result<(GeoShape, DistanceUnit), CommandError> {
        let width = self.length("need numeric width")?;
        let height = self.length("need numeric height")?;
        if width < 0.0 || height < 0.0 {
            return Err(CommandError::Argument("height or width cannot be negative"));
        }
        Ok((GeoShape::Rectangle { width, height }, self.unit()?))
    }

    fn length(&mut self, error_text: &'static str) -> Result<f64, CommandError> {
        number::float_in_range(self.value()?).ok_or(CommandError::Argument(error_text))
    }

    fn unit(&mut self) -> Result<DistanceUnit, CommandError> {
        let text = "unsupported unit provided. please use M, KM, FT, MI";
        find_option(self.value()?, &UNITS).ok_or(CommandError::Argument(text))
    }
}
