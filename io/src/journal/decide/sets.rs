//! The shapes in which a decision takes its states.
//!
//! `flatten` turns a set into one list of members, on which the steps work. For the rule, `values` takes the members
//! in the same order, and arranges their values like the set.

use std::slice::Iter;

use super::member::Member;
use super::states::State;

/// The states of a [decision](crate::EventStore::decide_on): one [`State`], or a tuple, an array or a `Vec` of them.
/// These can be nested, and a tuple can have up to six parts. Programs cannot implement this trait.
pub trait StateSet: Send + 'static {
    /// The argument of the rule. It has the same shape, with `&S` in place of each `State<S>`.
    type Values<'a>;

    /// The lengths of the vectors. Only the library uses this and the two functions.
    type Shape: Send + Sync;

    /// Adds the states to one list, and returns their shape.
    fn flatten(self, journal: u64, members: &mut Vec<Member>) -> Self::Shape;

    /// Takes the values from that list, and arranges them in the shape.
    fn values<'a>(shape: &Self::Shape, members: &mut Iter<'a, Member>) -> Self::Values<'a>;
}

impl<S: Clone + Send + Sync + 'static> StateSet for State<S> {
    type Values<'a> = &'a S;
    type Shape = ();

    fn flatten(self, journal: u64, members: &mut Vec<Member>) {
        members.push(Member::new(self, journal));
    }

    fn values<'a>((): &(), members: &mut Iter<'a, Member>) -> &'a S {
        members.next().expect("each state has a member").value()
    }
}

impl<T: StateSet> StateSet for Vec<T> {
    type Values<'a> = Vec<T::Values<'a>>;
    type Shape = Vec<T::Shape>;

    fn flatten(self, journal: u64, members: &mut Vec<Member>) -> Self::Shape {
        self.into_iter().map(|part| part.flatten(journal, members)).collect()
    }

    fn values<'a>(shape: &Self::Shape, members: &mut Iter<'a, Member>) -> Self::Values<'a> {
        shape.iter().map(|part| T::values(part, members)).collect()
    }
}

impl<T: StateSet, const N: usize> StateSet for [T; N] {
    type Values<'a> = [T::Values<'a>; N];
    type Shape = [T::Shape; N];

    fn flatten(self, journal: u64, members: &mut Vec<Member>) -> Self::Shape {
        self.map(|part| part.flatten(journal, members))
    }

    fn values<'a>(shape: &Self::Shape, members: &mut Iter<'a, Member>) -> Self::Values<'a> {
        shape.each_ref().map(|part| T::values(part, members))
    }
}

macro_rules! tuple {
    ($($part:ident $at:tt),+) => {
        impl<$($part: StateSet),+> StateSet for ($($part,)+) {
            type Values<'a> = ($($part::Values<'a>,)+);
            type Shape = ($($part::Shape,)+);

            fn flatten(self, journal: u64, members: &mut Vec<Member>) -> Self::Shape {
                ($(self.$at.flatten(journal, members),)+)
            }

            fn values<'a>(shape: &Self::Shape, members: &mut Iter<'a, Member>) -> Self::Values<'a> {
                ($($part::values(&shape.$at, members),)+)
            }
        }
    };
}

tuple!(A 0, B 1);
tuple!(A 0, B 1, C 2);
tuple!(A 0, B 1, C 2, D 3);
tuple!(A 0, B 1, C 2, D 3, E 4);
tuple!(A 0, B 1, C 2, D 3, E 4, F 5);
