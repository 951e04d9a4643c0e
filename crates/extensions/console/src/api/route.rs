//! The table of the routes below `/console/api/`.
//!
//! Requests are routed only through this table, so that the test that calls all routes without
//! credentials cannot miss one.

/// A route of the console's API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Route {
    Session,
    Quorum,
    Login,
    Overview,
    Children,
    Search,
    Value,
    History,
    Changes,
    Put,
    Delete,
    Lease,
    Leases,
    Watchers,
    Top,
    Access,
    /// Any name that is not in the table.
    Unknown,
}

const ROUTES: &[(&str, Route)] = &[
    ("session", Route::Session),
    ("quorum", Route::Quorum),
    ("login", Route::Login),
    ("overview", Route::Overview),
    ("children", Route::Children),
    ("search", Route::Search),
    ("value", Route::Value),
    ("history", Route::History),
    ("changes", Route::Changes),
    ("put", Route::Put),
    ("delete", Route::Delete),
    ("lease", Route::Lease),
    ("leases", Route::Leases),
    ("watchers", Route::Watchers),
    ("top", Route::Top),
    ("access", Route::Access),
];

impl Route {
    /// Returns the route with this name.
    pub fn of(name: &str) -> Self {
        let found = ROUTES.iter().find(|(known, _)| *known == name);
        found.map_or(Self::Unknown, |(_, route)| *route)
    }

    /// Returns the names of all routes.
    pub fn names() -> impl Iterator<Item = &'static str> {
        ROUTES.iter().map(|(name, _)| *name)
    }
}
