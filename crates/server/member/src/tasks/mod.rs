//! Work that runs outside the request path.

pub(crate) mod apply_survey;
pub(crate) mod background;
pub(crate) mod compactor;
pub(crate) mod disk_read_pool;
pub(crate) mod large_range_pool;
pub(crate) mod leases;
pub(crate) mod promotion;
pub(crate) mod versions;
