//! Commands and options that Redis 8.8 and Valkey 9 write to their files, and that nodes do not accept.

use std::collections::BTreeMap;

use scatterhoard_store::dump::replay::{Deliveries, LaterStreamWrite};
use scatterhoard_store::float::float;
use scatterhoard_store::{Reply, StreamId};

use super::Failure;
use super::databases::{Databases, Outcome, checked, is, number, strings_of};

/// The options of `XNACK`, which may have any order.
struct EntryOptions {
    ids: Vec<StreamId>,
    deliveries_count: Option<u64>,
    is_forced: bool,
}

impl Databases {
    /// Returns `None` for a command that needs nothing of this module.
    pub(super) fn execute_later(&mut self, name: &[u8], words: &[&[u8]]) -> Option<Outcome> {
        Some(match (name, &words[1..]) {
            (b"xadd" | b"xtrim", [key, rest @ ..]) => self.add_or_trim(name, key, rest),
            (b"xnack", [key, group, mode, rest @ ..]) => self.release(key, group, mode, rest),
            (b"hsetex", [key, rest @ ..]) if self.parse(words).is_err() => {
                self.set_fields_if(key, rest)
            }
            (b"zunionstore" | b"zinterstore", [to, count, rest @ ..])
                if self.parse(words).is_err() =>
            {
                self.count_members(name, to, count, rest)
            }
            (b"geosearchstore", [to, from, rest @ ..]) if self.parse(words).is_err() => {
                self.search_polygon(to, from, rest)
            }
            _ => return None,
        })
    }

    fn add_or_trim(&mut self, name: &[u8], key: &[u8], mut rest: &[&[u8]]) -> Outcome {
        let (mut words, mut is_idempotent) = (vec![name, key], false);
        while let [option, values @ ..] = rest {
            let (count, is_kept) = match (&option.to_ascii_lowercase()[..], values) {
                (b"nomkstream" | b"keepref" | b"delref" | b"acked", _) => (1, true),
                (b"maxlen" | b"minid", [b"=" | b"~", _, ..]) => (3, true),
                (b"maxlen" | b"minid", [_, ..]) => (2, true),
                // A server writes the exact threshold that it has reached, but leaves the limit in the command.
                (b"limit" | b"idmpauto", [_, ..]) => (2, false),
                (b"idmp", [_, _, ..]) => (3, false),
                _ => break,
            };
            is_idempotent |= is(option, "idmp") || is(option, "idmpauto");
            words.extend(rest[..count].iter().filter(|_| is_kept));
            rest = &rest[count..];
        }
        // A duplicate by `IDMP`, for which the server has assigned no ID. It never adds an entry, although Redis 8.8
        // sometimes adds one when it loads the file.
        if is_idempotent && matches!(rest, [b"*", ..]) {
            return Ok(Reply::Ok);
        }
        words.extend(rest);
        self.run(&words)
    }

    fn release(&mut self, key: &[u8], group: &[u8], mode: &[u8], options: &[&[u8]]) -> Outcome {
        let EntryOptions { ids, deliveries_count, is_forced } = EntryOptions::parse(options)?;
        let deliveries = match (deliveries_count, &mode.to_ascii_lowercase()[..]) {
            (Some(count), _) => Deliveries::Exactly(count),
            (None, b"silent") => Deliveries::OneLess,
            (None, b"fail") => Deliveries::Same,
            (None, b"fatal") => Deliveries::Exactly(i64::MAX as u64),
            (None, _) => return Err(Failure::syntax()),
        };
        checked(
            self.table().write_stream(
                key,
                &LaterStreamWrite::Release { group, ids, deliveries, is_forced },
            ),
        )
    }

    /// `HSETEX` with `NX` or `XX`, which concern the key.
    fn set_fields_if(&mut self, key: &[u8], rest: &[&[u8]]) -> Outcome {
        let mut options = rest.iter().take_while(|word| !is(word, "fields"));
        let at = options
            .position(|word| is(word, "nx") || is(word, "xx"))
            .ok_or_else(Failure::syntax)?;
        if self.table().contains(key) != is(rest[at], "xx") {
            return Ok(Reply::Int(0));
        }
        self.run(&[&[b"hsetex", key], &rest[..at], &rest[at + 1..]].concat())
    }

    /// `AGGREGATE COUNT`: a score is the sum of the weights of the sources that have the member.
    fn count_members(&mut self, name: &[u8], to: &[u8], count: &[u8], rest: &[&[u8]]) -> Outcome {
        let (keys, mut options) = split(rest, number(count)?)?;
        let (mut weights, mut is_counted) = (vec![1.0; keys.len()], false);
        loop {
            match options {
                [] if is_counted => break,
                [word, kind, rest @ ..] if is(word, "aggregate") => {
                    (is_counted, options) = (is(kind, "count"), rest)
                }
                [word, rest @ ..] if is(word, "weights") => {
                    let (texts, rest) = split(rest, keys.len())?;
                    (weights, options) = (floats(texts)?, rest);
                }
                _ => return Err(Failure::syntax()),
            }
        }
        let mut members = BTreeMap::<_, (f64, usize)>::new();
        for (key, weight) in keys.iter().zip(weights) {
            for member in strings_of(&self.run(&[b"zunion", b"1", key])?)? {
                let (score, sources_count) = members.entry(member).or_default();
                *score = Some(*score + weight).filter(|sum| !sum.is_nan()).unwrap_or(0.0);
                *sources_count += 1;
            }
        }
        members.retain(|_, (_, count)| name == b"zunionstore" || *count == keys.len());
        self.run(&[b"del", to])?;
        for (member, (score, _)) in &members {
            self.run(&[b"zadd", to, format!("{score:e}").as_bytes(), member])?;
        }
        Ok(Reply::Int(members.len() as i64))
    }

    /// `BYPOLYGON`. Distances, which the other options need, count from the center of the corners.
    fn search_polygon(&mut self, to: &[u8], from: &[u8], rest: &[&[u8]]) -> Outcome {
        let at = rest.iter().position(|word| is(word, "bypolygon")).ok_or_else(Failure::syntax)?;
        let (before, [_, count, after @ ..]) = rest.split_at(at) else {
            return Err(Failure::syntax());
        };
        let (corners, after) = split(after, number::<usize>(count)?.saturating_mul(2))?;
        let corners = floats(corners)?;
        let corners = corners.as_chunks().0;
        self.run(&[b"zrangestore", to, from, b"0", b"-1"])?;
        for member in strings_of(&self.run(&[b"zrange", to, b"0", b"-1"])?)? {
            let position = floats(&strings_of(&self.run(&[b"geopos", to, &member])?)?)?;
            if !position.try_into().is_ok_and(|position| is_inside(position, corners)) {
                self.run(&[b"zrem", to, &member])?;
            }
        }
        let [longitude, latitude] =
            center_of(corners).map(|degrees| degrees.to_string().into_bytes());
        let everywhere: [&[u8]; 6] =
            [b"fromlonlat", &longitude, &latitude, b"byradius", b"40000000", b"m"];
        self.run(&[&[b"geosearchstore", to, to], &everywhere[..], before, after].concat())
    }
}

impl EntryOptions {
    fn parse(mut words: &[&[u8]]) -> Result<Self, Failure> {
        let mut options = Self { ids: Vec::new(), deliveries_count: None, is_forced: false };
        loop {
            match words {
                [] => return Ok(options),
                [word, count, rest @ ..] if is(word, "ids") => {
                    let (ids, rest) = split(rest, number(count)?)?;
                    let ids: Option<_> = ids.iter().map(|id| StreamId::parse(id)).collect();
                    (options.ids, words) = (ids.ok_or_else(Failure::syntax)?, rest);
                }
                [word, count, rest @ ..] if is(word, "retrycount") => {
                    (options.deliveries_count, words) = (Some(number(count)?), rest);
                }
                [word, rest @ ..] if is(word, "force") => (options.is_forced, words) = (true, rest),
                _ => return Err(Failure::syntax()),
            }
        }
    }
}

fn split<T>(words: &[T], count: usize) -> Result<(&[T], &[T]), Failure> {
    words.split_at_checked(count).ok_or_else(Failure::syntax)
}

fn floats(words: &[impl AsRef<[u8]>]) -> Result<Vec<f64>, Failure> {
    words.iter().map(|word| float(word.as_ref()).ok_or_else(Failure::syntax)).collect()
}

/// The even-odd rule, in the plane of longitudes and latitudes.
fn is_inside([x, y]: [f64; 2], corners: &[[f64; 2]]) -> bool {
    let edges = corners.iter().zip(corners.iter().cycle().skip(1));
    let crossed = edges.filter(|&(&[x1, y1], &[x2, y2])| {
        (y1 > y) != (y2 > y) && x < x1 + (x2 - x1) * (y - y1) / (y2 - y1)
    });
    crossed.count() % 2 == 1
}

/// The direction of the sum of the corners, as vectors from the center of the earth.
fn center_of(corners: &[[f64; 2]]) -> [f64; 2] {
    let [x, y, z] = corners.iter().fold([0.0_f64; 3], |[x, y, z], corner| {
        let [longitude, latitude] = corner.map(f64::to_radians);
        [
            x + latitude.cos() * longitude.cos(),
            y + latitude.cos() * longitude.sin(),
            z + latitude.sin(),
        ]
    });
    [y.atan2(x), z.atan2(x.hypot(y))].map(f64::to_degrees)
}
