//! Converts the records of stacks.

use model::Timestamp;
use model::object as m;

use super::need;
use super::table::Field;
use crate::control::{StackPoint, stack_point::Point};
use crate::types as w;

checked_messages! {
    s: m::Stack, w::Stack { id, meta, name, oldest, history, pruned };

    r: m::StackRevision, w::StackRevision, in "history" { number, reading, is_automatic, is_removed, changed, before, bytes }
    write { made: r.origin.to_wire() }
    read { origin: need(r.made, "history.made")?.into() };
}

checked_values! {
    m::Key, w::Key: |key| (*key).into(), |key, _| key.try_into();
    m::Object, w::Object: |object| object.into(), |object, _| object.try_into();
}

impl From<m::StackPoint> for StackPoint {
    fn from(point: m::StackPoint) -> Self {
        let point = match point {
            m::StackPoint::Revision(number) => Point::Revision(number),
            m::StackPoint::At(at) => Point::AtMs(at.0),
        };
        Self { point: Some(point) }
    }
}

impl TryFrom<StackPoint> for m::StackPoint {
    type Error = super::WireError;
    fn try_from(point: StackPoint) -> Result<Self, Self::Error> {
        Ok(match need(point.point, "point")? {
            Point::Revision(number) => Self::Revision(number),
            Point::AtMs(ms) => Self::At(Timestamp(ms)),
        })
    }
}
