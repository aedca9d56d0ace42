//! Chooses two storages in different regions, so that no single disaster destroys both.

use mainstay_model::{ActionKind, Error, ErrorCode, Result};

/// What matters about a storage here.
#[derive(Debug, Clone, Copy)]
pub struct StorageRegion<'a> {
    pub name: &'a str,
    pub region: Option<&'a str>,
    /// Whether it is on this host, whatever its region label says.
    pub is_here: bool,
}

/// The first two storages with different region labels. Storages on other hosts come first.
pub fn choose_pair<'a>(storages: &[StorageRegion<'a>]) -> Result<(&'a str, &'a str)> {
    let mut storages = storages.to_vec();
    storages.sort_by_key(|storage| storage.is_here);
    let labelled: Vec<(&'a str, &str)> =
        storages.iter().filter_map(|storage| Some((storage.name, storage.region?))).collect();
    let pair = labelled.first().and_then(|(first, first_region)| {
        Some((*first, labelled.iter().find(|(_, region)| region != first_region)?.0))
    });
    pair.ok_or_else(|| {
        let problem = match labelled.is_empty() {
            true => "none of the storages has a region label".into(),
            false => labelled
                .iter()
                .map(|(name, region)| format!("storage {name} is in {region}"))
                .collect::<Vec<_>>()
                .join(", "),
        };
        let add = ActionKind::AddStorage.action().with_args("… --region LABEL");
        let how = format!("two storages must be in different regions; add one with {add}");
        Error::invalid("dual_region", format!("{problem}; {how}"))
            .with_code(ErrorCode::OneRegion)
            .with_action(add)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_storages_with_different_labels() {
        let all = [
            ("local", None),
            ("a", Some("eu")),
            ("b", Some("eu")),
            ("c", Some("us")),
            ("d", Some("asia")),
        ];
        let all = all.map(|(name, region)| StorageRegion { name, region, is_here: false });
        assert_eq!(choose_pair(&all).unwrap(), ("a", "c"));
        let mostly_here = [0, 1, 2, 3, 4].map(|at| StorageRegion { is_here: at < 3, ..all[at] });
        assert_eq!(
            choose_pair(&mostly_here).unwrap(),
            ("c", "d"),
            "a disk of this host is no other region where there is one"
        );
        assert_eq!(choose_pair(&mostly_here[..4]).unwrap(), ("c", "a"));
        let e = choose_pair(&all[..3]).unwrap_err();
        assert!(e.message.contains("storage a is in eu, storage b is in eu"), "{e}");
        assert!(choose_pair(&all[..1]).unwrap_err().message.starts_with("none of the storages"));
    }
}
