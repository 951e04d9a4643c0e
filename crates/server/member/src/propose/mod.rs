//! What the member does with writes that meet a failover. The [log](crate::log) carries it out.

mod footprint;
pub(crate) mod orphans;
pub(crate) mod overwritten;
pub(crate) mod refusal;
pub(crate) mod refused;
