//! Loads the catalogue of the engine builds that Mainstay can install.

use crate::args::engine::BuildSourceArgs;
use mainstay_builds::Catalogue;
use mainstay_model::{Error, Result};

/// Returns the builds that this version of Mainstay knows, and those in the user's catalogue file.
pub fn load_catalogue(source: &BuildSourceArgs) -> Result<Catalogue> {
    let mut catalogue = Catalogue::new(
        mainstay_engines::RECIPES,
        mainstay_engines::ADVISORIES,
        source.mirror.clone(),
    )?;
    catalogue.add(mainstay_engines::CATALOGUE.as_bytes())?;
    if let Some(file) = &source.catalogue {
        let json =
            std::fs::read(file).map_err(|e| Error::invalid("engine_catalogue", e.to_string()));
        json.and_then(|json| catalogue.add(&json))
            .map_err(|e| e.context(format!("cannot use the catalogue {}", file.display())))?;
    }
    Ok(catalogue)
}
