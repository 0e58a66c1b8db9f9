//! Points in a sorted set. A score is a geohash of 52 bits, as in Redis: the bits of longitude and
//! latitude in turns.

mod shape;

use kv_protocol::decimal::fixed_point;
use kv_values::float::Float;
use kv_values::value::{Collection, Kind, record};

use super::collections::{metered, replies, sorted, sorted_as_source, store};
use super::number::{NOT_A_FLOAT, parse_double};
use super::sorted_sets::{Addition, set};
use super::spec::*;
use super::{Options, Reply, Result, SYNTAX, Words, WriteBatch, count};
use shape::Shape;

#[rustfmt::skip]
pub(super) fn rows() -> Vec<Spec> {
    let gets = |line, run| read(line, run).key(1, RO | ACCESS);
    let stores = |line, run, from| write(line, run).key(1, RO | ACCESS).flags(DENYOOM)
        .found_keys(("STORE", from), KeySearch::GeoDestination(from), OW | UPDATE).found_keys(("STOREDIST", from), KeySearch::Nothing, OW | UPDATE);
    family("geo", "geo", [
        write("geoadd key [NX|XX] [CH] (longitude latitude member)...", add).key(1, RW | UPDATE).flags(DENYOOM).doc("Adds or moves places."),
        gets("geopos key [member...]", |batch, words| describe(batch, words, Reply::NullArray, Point::reply)).doc("Returns the coordinates of places."),
        gets("geohash key [member...]", |batch, words| describe(batch, words, Reply::Null, Point::geohash)).doc("Returns the geohashes of places."),
        gets("geodist key member1 member2 [M|KM|FT|MI]", dist).doc("Returns the distance between two places."),
        gets("geosearch key [FROMMEMBER member|FROMLONLAT longitude latitude] (BYRADIUS radius unit|BYBOX width height unit|BYPOLYGON count (longitude latitude)...) [ASC|DESC] [COUNT count [ANY]] [WITHCOORD] [WITHDIST] [WITHHASH]", |batch, words| show(batch, words, Form::Search))
            .arity(-7).doc("Returns the places in a circle, a box or a polygon.").differs("`BYPOLYGON` as in Valkey 9, without a centre. The other shapes need one."),
        write("geosearchstore destination source [FROMMEMBER member|FROMLONLAT longitude latitude] (BYRADIUS radius unit|BYBOX width height unit|BYPOLYGON count (longitude latitude)...) [ASC|DESC] [COUNT count [ANY]] [STOREDIST]", |batch, words| keep(batch, words, Form::SearchStore))
            .arity(-8).key(1, OW | UPDATE).key(2, RO | ACCESS).flags(DENYOOM).doc("Stores the result of GEOSEARCH."),
        stores("georadius key longitude latitude radius unit [option...]", |batch, words| keep(batch, words, Form::Point), 6)
            .doc("As GEOSEARCH around a point, with STORE and STOREDIST."),
        stores("georadiusbymember key member radius unit [option...]", |batch, words| keep(batch, words, Form::Member), 5)
            .doc("As GEOSEARCH around a place, with STORE and STOREDIST."),
        gets("georadius_ro key longitude latitude radius unit [option...]", |batch, words| show(batch, words, Form::Point))
            .doc("As GEOSEARCH around a point."),
        gets("georadiusbymember_ro key member radius unit [option...]", |batch, words| show(batch, words, Form::Member))
            .doc("As GEOSEARCH around a place."),
    ])
}

/// Bits of each coordinate.
const BITS: u32 = 26;

/// The limit of the Web Mercator projection, and the radius of the earth in metres, as in Redis.
const MAX_LATITUDE: f64 = 85.051_128_78;
const EARTH: f64 = 6_372_797.560_856;

#[derive(Clone, Copy, Default)]
struct Point {
    longitude: f64,
    latitude: f64,
}

/// The cell of a coordinate among `1 << BITS`.
fn cell(degrees: f64, limit: f64) -> u64 {
    ((degrees + limit) / (2.0 * limit) * f64::from(1 << BITS)) as u64
}

/// Each step moves half of the bits of a number apart, until a zero stands between any two.
const SPREAD: [(u32, u64); 5] = [
    (16, 0x0000_ffff_0000_ffff),
    (8, 0x00ff_00ff_00ff_00ff),
    (4, 0x0f0f_0f0f_0f0f_0f0f),
    (2, 0x3333_3333_3333_3333),
    (1, 0x5555_5555_5555_5555),
];

fn interleave(longitude: u64, latitude: u64) -> u64 {
    let spread = |cell: u64| {
        SPREAD.iter().fold(cell % (2 << BITS), |bits, (shift, mask)| (bits | bits << shift) & mask)
    };
    spread(longitude) << 1 | spread(latitude)
}

/// Returns every other bit, from the lowest one on.
fn even_bits(hash: u64) -> u64 {
    let bits = SPREAD.iter().rev().fold(hash, |bits, (shift, mask)| (bits & mask) | (bits & mask) >> shift);
    bits & u64::from(u32::MAX)
}

impl Point {
    fn parse(longitude: &[u8], latitude: &[u8]) -> Result<Point> {
        let (longitude, latitude) = parse_double(longitude).zip(parse_double(latitude)).ok_or(NOT_A_FLOAT)?;
        if longitude.abs() > 180.0 || latitude.abs() > MAX_LATITUDE {
            return Err(format!("ERR invalid longitude,latitude pair {longitude:.6},{latitude:.6}").into());
        }
        Ok(Point { longitude, latitude })
    }

    /// The middle of the cell with this score.
    fn of(score: &[u8]) -> Point {
        let hash = record::score(score) as u64;
        let middle = |first: u32, limit: f64| {
            let cell = even_bits(hash >> first);
            let edge = |cell: u64| -limit + cell as f64 / f64::from(1 << BITS) * (2.0 * limit);
            ((edge(cell) + edge(cell + 1)) / 2.0).clamp(-limit, limit)
        };
        Point { longitude: middle(1, 180.0), latitude: middle(0, MAX_LATITUDE) }
    }

    fn hash(self, max_latitude: f64) -> u64 {
        interleave(cell(self.longitude, 180.0), cell(self.latitude, max_latitude))
    }

    fn geohash(self) -> Reply {
        let hash = self.hash(90.0) << 3;
        let digit = |index: u64| {
            b"0123456789bcdefghjkmnpqrstuvwxyz"
                [if index == 0 { 0 } else { (hash >> (5 * index) & 31) as usize }]
        };
        Reply::text((0..11).rev().map(digit).collect::<Vec<u8>>())
    }

    fn reply(self) -> Reply {
        let number = |degrees: f64| Reply::Double(Float::from(degrees).to_string().into());
        Reply::Array(vec![number(self.longitude), number(self.latitude)])
    }

    /// Returns the distance in metres, by the haversine formula.
    fn distance(self, other: Point) -> f64 {
        let [from, to] = [self, other].map(|point| point.latitude.to_radians());
        let north = ((to - from) / 2.0).sin();
        let east = ((other.longitude.to_radians() - self.longitude.to_radians()) / 2.0).sin();
        if east == 0.0 {
            return EARTH * (to - from).abs();
        }
        2.0 * EARTH * (north * north + from.cos() * to.cos() * east * east).sqrt().min(1.0).asin()
    }
}

fn metres(unit: &[u8]) -> Result<f64> {
    match &unit.to_ascii_lowercase()[..] {
        b"m" => Ok(1.0),
        b"km" => Ok(1000.0),
        b"ft" => Ok(0.3048),
        b"mi" => Ok(1609.34),
        _ => Err("ERR unsupported unit provided. please use M, KM, FT, MI".into()),
    }
}

/// Formats a distance with four decimals. As in Redis, the product is rounded, and not the exact
/// number.
fn length(distance: f64) -> Reply {
    let units = (distance * 1e4).round_ties_even() as u64;
    Reply::text(fixed_point(units / 10_000, units % 10_000, 4, &mut [0; 40]))
}

fn add(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    let mut how = Addition::default();
    let mut first = 2;
    while first < words.len() {
        *match &words.get(first).to_ascii_lowercase()[..] {
            b"nx" => &mut how.only_new,
            b"xx" => &mut how.only_old,
            b"ch" => &mut how.counts_changes,
            _ => break,
        } = true;
        first += 1;
    }
    let ((points @ [_, ..], []), false) = (words.tail(first).as_chunks(), how.only_new && how.only_old)
    else {
        return Err(SYNTAX);
    };
    let members = points.iter().map(|[longitude, latitude, member]| {
        Ok((Point::parse(longitude, latitude)?.hash(MAX_LATITUDE) as f64, *member))
    });
    how.apply(batch, words.get(1), &members.collect::<Result<Vec<_>>>()?)
}

fn describe(batch: &WriteBatch<'_>, words: Words<'_>, missing: Reply, reply: fn(Point) -> Reply) -> Result {
    let set = set(batch, words.get(1))?;
    Ok(Reply::Array(replies(
        batch,
        words.tail(2).iter().map(|member| set.get(member).map(Point::of).map_or(missing.clone(), reply)),
    )))
}

fn dist(batch: &WriteBatch<'_>, words: Words<'_>) -> Result {
    let unit = match words.tail(4) {
        [] => 1.0,
        [unit] => metres(unit)?,
        _ => return Err(SYNTAX),
    };
    let set = set(batch, words.get(1))?;
    let [one, other] = [2, 3].map(|index| set.get(words.get(index)).map(Point::of));
    Ok(one.zip(other).map_or(Reply::Null, |(one, other)| length(one.distance(other) / unit)))
}

/// The commands that search.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Form {
    Point,
    Member,
    Search,
    SearchStore,
}

/// A member, its score, and its distance.
type Found<'a> = (&'a [u8], &'a [u8], f64);

#[derive(Default)]
struct Search<'a> {
    centre: Option<Point>,
    shape: Option<Shape>,
    /// Whether the farthest point comes first, if they are sorted.
    descends: Option<bool>,
    most: Option<usize>,
    takes_any: bool,
    /// `WITHDIST`, `WITHHASH`, `WITHCOORD`.
    shown: [bool; 3],
    destination: Option<&'a [u8]>,
    stores_distance: bool,
}

impl<'a> Search<'a> {
    fn parse(words: Words<'a>, form: Form, may_store: bool, set: &Collection) -> Result<Search<'a>> {
        let member = |index| match set.get(words.get(index)) {
            None if !set.is_empty() => Err("ERR could not decode requested zset member"),
            score => Ok(score.map(Point::of).unwrap_or_default()),
        };
        let mut own = Search::default();
        let first = match form {
            Form::Point => {
                own.centre = Some(Point::parse(words.get(2), words.get(3))?);
                own.shape = Some(Shape::parse(words.tail(4), false)?);
                6
            }
            Form::Member => {
                own.centre = Some(member(2)?);
                own.shape = Some(Shape::parse(words.tail(3), false)?);
                5
            }
            Form::Search => 2,
            Form::SearchStore => {
                own.destination = Some(words.get(1));
                3
            }
        };
        // The options that have given the centre and the shape. As in Redis, each may come again.
        let mut given = [own.centre.map(|_| "radius"); 2];
        let mut options = Options::new(words, first);
        while let Some(option) = options.next() {
            let may_give = |part: usize| given[part].is_none_or(|name| name == option.as_str());
            match (option.as_str(), options.left()) {
                ("withdist", _) => own.shown[0] = true,
                ("withhash", _) => own.shown[1] = true,
                ("withcoord", _) => own.shown[2] = true,
                ("any", _) => own.takes_any = true,
                ("asc" | "desc", _) => own.descends = Some(option.as_str() == "desc"),
                ("count", 1..) => {
                    own.most = Some(
                        usize::try_from(words.integer(options.value()?)?)
                            .ok()
                            .filter(|most| *most > 0)
                            .ok_or("ERR COUNT must be > 0")?,
                    );
                }
                ("storedist", _) if form == Form::SearchStore => own.stores_distance = true,
                ("store" | "storedist", 1..) if may_store && form != Form::SearchStore => {
                    own.destination = Some(words.get(options.value()?));
                    own.stores_distance = option.as_str() == "storedist";
                }
                ("frommember", 1..) if may_give(0) => {
                    own.centre = Some(member(options.value()?)?);
                    given[0] = Some("frommember");
                }
                ("fromlonlat", 2..) if may_give(0) => {
                    own.centre =
                        Some(Point::parse(words.get(options.value()?), words.get(options.value()?))?);
                    given[0] = Some("fromlonlat");
                }
                ("byradius", 2..) | ("bybox", 3..) if may_give(1) => {
                    let is_box = option.as_str() == "bybox";
                    own.shape =
                        Some(Shape::parse(options.values(2 + usize::from(is_box)).ok_or(SYNTAX)?, is_box)?);
                    given[1] = Some(if is_box { "bybox" } else { "byradius" });
                }
                ("bypolygon", 2..) if may_give(0) && may_give(1) => {
                    let (shape, centre) = Shape::parse_polygon(&mut options)?;
                    own.shape = Some(shape);
                    own.centre = Some(centre);
                    given = [Some("bypolygon"); 2];
                }
                _ => return Err(SYNTAX),
            }
        }
        let name = words.text(0);
        let error = if own.destination.is_some() && own.shown.contains(&true) {
            let what = if form == Form::SearchStore { "GEOSEARCHSTORE" } else { "STORE option in GEORADIUS" };
            format!("ERR {what} is not compatible with WITHDIST, WITHHASH and WITHCOORD options")
        } else if own.centre.is_none() {
            format!("ERR exactly one of FROMMEMBER or FROMLONLAT can be specified for {name}")
        } else if own.shape.is_none() {
            format!("ERR exactly one of BYRADIUS and BYBOX can be specified for {name}")
        } else if own.takes_any && own.most.is_none() {
            "ERR the ANY argument requires COUNT argument".to_owned()
        } else {
            return Ok(own);
        };
        Err(error.into())
    }

    /// Returns the members that it finds, each with its score and its distance in the unit.
    fn run<'s>(&self, batch: &WriteBatch<'_>, set: &'s Collection) -> Vec<Found<'s>> {
        let centre = self.centre.unwrap_or_default();
        let Some(shape) = &self.shape else { return Vec::new() };
        let most = self.most.unwrap_or(usize::MAX);
        // The stored points must be those that the source has chosen.
        let is_of_source = batch.has_source() && self.destination.is_some();
        let cells = if is_of_source { shape.cells_of_redis(centre) } else { shape.cover(centre) };
        let rank = |hash: u64| set.rank(record::ordinal(hash as f64), &[]);
        let near = cells.into_iter().flat_map(|cell| set.range(rank(cell.start)..rank(cell.end)));
        let within = metered(batch, near).filter_map(|(member, score)| {
            batch.count_work(shape.work());
            batch.take_turn(shape.work());
            Some((member, score, shape.distance(centre, Point::of(score))?))
        });
        let within = within.take_while(|found| batch.hold(2 * size_of_val(found)));
        let mut found: Vec<Found<'s>> = within.take(if self.takes_any { most } else { usize::MAX }).collect();
        if let Some(descends) = self.descends.or((self.most.is_some() && !self.takes_any).then_some(false)) {
            let order = |one: &Found<'_>, other: &Found<'_>| {
                if descends { other.2.total_cmp(&one.2) } else { one.2.total_cmp(&other.2) }
            };
            found = match is_of_source {
                true => sorted_as_source(batch, found, &(0..most), order),
                false => sorted(batch, found, order),
            };
        }
        found.truncate(most);
        found.iter_mut().for_each(|(.., distance)| *distance /= shape.unit);
        found
    }

    fn reply(&self, batch: &WriteBatch<'_>, set: &Collection) -> Reply {
        let described = self.run(batch, set).into_iter().map(|(member, score, distance)| {
            if !self.shown.contains(&true) {
                return Reply::text(member);
            }
            let [with_distance, with_hash, with_point] = self.shown;
            let parts = [
                Some(Reply::text(member)),
                with_distance.then(|| length(distance)),
                with_hash.then(|| Reply::Integer(record::score(score) as i64)),
                with_point.then(|| Point::of(score).reply()),
            ];
            Reply::Array(parts.into_iter().flatten().collect())
        });
        Reply::Array(replies(batch, described))
    }
}

fn show(batch: &WriteBatch<'_>, words: Words<'_>, form: Form) -> Result {
    let set = set(batch, words.get(1))?;
    Ok(Search::parse(words, form, false, &set)?.reply(batch, &set))
}

fn keep(batch: &mut WriteBatch<'_>, words: Words<'_>, form: Form) -> Result {
    let set = set(batch, words.get(1 + usize::from(form == Form::SearchStore)))?;
    let search = Search::parse(words, form, true, &set)?;
    let Some(key) = search.destination else { return Ok(search.reply(batch, &set)) };
    let records = search.run(batch, &set).into_iter().map(|(member, score, distance)| {
        (member, record::from_score(if search.stores_distance { distance } else { record::score(score) }))
    });
    let event = if form == Form::SearchStore { "geosearchstore" } else { "georadiusstore" };
    store(batch, (key, Kind::SortedSet), records, event).map(count)
}

#[cfg(test)]
mod tests {
    use fiber_runtime::sim::SplitMix64;

    use super::*;

    #[test]
    fn the_bits_of_both_coordinates_take_turns() {
        let mut random = SplitMix64::new(1);
        for _ in 0..1000 {
            let hash = random.next();
            let slowly = (0..32).fold(0, |cell, bit| cell | (hash >> (2 * bit) & 1) << bit);
            assert_eq!(even_bits(hash), slowly, "{hash:x}");
            assert_eq!(interleave(even_bits(hash >> 1), even_bits(hash)), hash % (4 << (2 * BITS)));
        }
    }

    #[test]
    fn a_length_has_four_decimals() {
        for (distance, text) in
            [(0.0, "0.0000"), (0.00126, "0.0013"), (9.99996, "10.0000"), (166.27415, "166.2742")]
        {
            assert_eq!(length(distance + 1e-9), Reply::text(text));
        }
    }
}
