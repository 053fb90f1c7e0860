//! Numeric ids as distinct types, and the cluster's id.

use serde::{Deserialize, Serialize};
use std::fmt;

macro_rules! number {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(transparent)]
        pub struct $name(pub u64);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }
    };
}

number! {
    /// The id of a region node. The catalog assigns ids from 1; on the wire, 0 means unknown.
    NodeId
}
number! {
    /// The id of a region. The catalog assigns ids from 1; the Raft group 0 is the catalog itself.
    RegionId
}
number! {
    /// The version of the routing table. Increases with every change.
    Epoch
}
number! {
    /// A Raft term.
    Term
}

number! {
    /// The id of a topic. The catalog assigns increasing ids, with gaps. A topic that is created again has another id.
    TopicId
}

number! {
    /// The id of a subscription: the [revision](crate::definitions::Definitions::revision) that has created it.
    SubscriptionId
}
number! {
    /// The id of an index: the [revision](crate::definitions::Definitions::revision) that has created it.
    IndexId
}

/// The permanent id of a cluster: 32 hexadecimal digits, created when the catalog first forms.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ClusterId(pub String);

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
