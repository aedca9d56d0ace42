//! Adapts a storage's objects to the backend traits of `rustic_core`, for opening and creating a
//! repository.

use crate::backends::Objects;
use bytes::Bytes;
use mainstay_model::Error;
use rustic_core::{
    BytesList, ErrorKind, FileType, Id, ReadBackend, RepositoryBackends, RepositoryOptions,
    RusticError, RusticResult, WriteBackend,
};
use std::sync::Arc;

pub struct Backend {
    objects: Arc<dyn Objects>,
}

impl Backend {
    pub fn backends(objects: &Arc<dyn Objects>) -> RepositoryBackends {
        RepositoryBackends::new(Arc::new(Backend { objects: objects.clone() }), None)
    }
}

fn to_rustic(e: Error) -> Box<RusticError> {
    RusticError::with_source(ErrorKind::Backend, e.message.clone(), e)
}

impl ReadBackend for Backend {
    fn location(&self) -> String {
        self.objects.location()
    }

    fn list_with_size(&self, tpe: FileType) -> RusticResult<Vec<(Id, u32)>> {
        let objects = self.objects.list(tpe).map_err(to_rustic)?;
        Ok(objects
            .into_iter()
            .map(|object| (object.id, u32::try_from(object.size).unwrap_or(u32::MAX)))
            .collect())
    }

    fn read_full(&self, tpe: FileType, id: &Id) -> RusticResult<Bytes> {
        self.objects.read(tpe, id).map_err(to_rustic)
    }

    fn read_partial(
        &self,
        tpe: FileType,
        id: &Id,
        _cacheable: bool,
        offset: u32,
        length: u32,
    ) -> RusticResult<Bytes> {
        self.objects.read_at(tpe, id, offset.into(), length as usize).map_err(to_rustic)
    }

    fn warmup_path(&self, tpe: FileType, id: &Id) -> String {
        self.objects.name(tpe, id)
    }
}

impl WriteBackend for Backend {
    fn create(&self) -> RusticResult<()> {
        self.objects.create().map_err(to_rustic)
    }

    fn write_bytes(
        &self,
        tpe: FileType,
        id: &Id,
        _cacheable: bool,
        content: BytesList,
    ) -> RusticResult<()> {
        self.objects.write(tpe, id, content.slice()).map_err(to_rustic)
    }

    fn remove(&self, tpe: FileType, id: &Id, _cacheable: bool) -> RusticResult<()> {
        self.objects.remove(tpe, id).map_err(to_rustic)
    }
}

/// Extracts Mainstay's error from one of `rustic_core`. Any other error becomes an integrity error.
#[expect(clippy::boxed_local, reason = "the library's errors come boxed")]
pub fn from_rustic(action: &str, e: Box<RusticError>) -> Error {
    let mut cause: Option<&(dyn std::error::Error + 'static)> = Some(&*e);
    while let Some(error) = cause {
        if let Some(inner) = error.downcast_ref::<Error>() {
            return inner.clone().context(action);
        }
        cause = error.source();
    }
    Error::integrity(format!("{action}: {}", e.display_log()))
}

pub fn repository_options() -> RepositoryOptions {
    RepositoryOptions::default().no_cache(true)
}
