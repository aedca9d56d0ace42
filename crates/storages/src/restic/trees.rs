//! Reads and writes restic's trees. A tree is one blob of JSON with the IDs of all chunks of a
//! directory's files. For a database of a terabyte that is a gigabyte, so it is streamed, and the
//! IDs are kept in a [`Spool`].

use super::{
    crypto::{BlobId, Cipher, HashingStream, NONCE_BYTES, ZSTD_LEVEL, hash},
    spool::Spool,
};
use mainstay_model::{Error, ErrorCode, Result};
use rustic_core::repofile::Node;
use serde::{
    Deserialize, Deserializer,
    de::{self, DeserializeSeed, IgnoredAny, MapAccess, SeqAccess, Visitor},
};
use std::{
    fmt,
    io::{BufReader, BufWriter, Read, Write},
    ops::Range,
    path::Path,
};

const ID_BYTES: usize = size_of::<BlobId>();
/// How many IDs are read from a spool at once.
const IDS_PER_READ: u64 = 1024;
const BUFFER_BYTES: usize = 128 << 10;

/// An iterator over the IDs of one file's chunks.
#[derive(Clone)]
pub struct FileChunks<'a> {
    ids: &'a Spool,
    /// The byte range in `ids` that was not read yet.
    unread: Range<u64>,
    block: std::vec::IntoIter<BlobId>,
}

impl<'a> FileChunks<'a> {
    pub fn new(ids: &'a Spool, bytes: Range<u64>) -> FileChunks<'a> {
        FileChunks { ids, unread: bytes, block: vec![].into_iter() }
    }
}

impl Iterator for FileChunks<'_> {
    type Item = Result<BlobId>;

    fn next(&mut self) -> Option<Result<BlobId>> {
        if self.block.len() == 0 && !self.unread.is_empty() {
            let unread_ids = (self.unread.end - self.unread.start) / ID_BYTES as u64;
            let mut block = vec![[0; ID_BYTES]; IDS_PER_READ.min(unread_ids) as usize];
            if let Err(e) = self.ids.read(self.unread.start, block.as_flattened_mut()) {
                return Some(Err(e));
            }
            self.unread.start += (block.len() * ID_BYTES) as u64;
            self.block = block.into_iter();
        }
        self.block.next().map(Ok)
    }
}

/// One directory of a snapshot, with a node for each entry.
pub struct Tree {
    /// Each node, and the byte range in `ids` with its content.
    nodes: Vec<(Node, Range<u64>)>,
    ids: Spool,
}

impl Tree {
    /// Parses a tree, and fails unless `json` has the hash `id`.
    pub fn parse(json: impl Read, id: &BlobId, scratch: Option<&Path>) -> Result<Tree> {
        let mut json = HashingStream::new(json);
        let parser = serde_json::Deserializer::from_reader(BufReader::with_capacity(
            BUFFER_BYTES,
            &mut json,
        ));
        Tree::from_parser(parser, scratch)?.require_hash(&json.finish().1, id)
    }

    /// Like `parse`, for JSON that is in memory.
    pub fn parse_bytes(json: &[u8], id: &BlobId, scratch: Option<&Path>) -> Result<Tree> {
        let parser = serde_json::Deserializer::from_slice(json);
        Tree::from_parser(parser, scratch)?.require_hash(&hash(json), id)
    }

    fn from_parser<'de, R: serde_json::de::Read<'de>>(
        mut parser: serde_json::Deserializer<R>,
        scratch: Option<&Path>,
    ) -> Result<Tree> {
        let mut tree = Tree { nodes: vec![], ids: Spool::new(scratch) };
        let parsed = TreeVisitor { tree: &mut tree, level: Level::Tree }
            .deserialize(&mut parser)
            .and_then(|()| parser.end());
        parsed.map_err(|e| Error::integrity(format!("a directory in it is not readable: {e}")))?;
        Ok(tree)
    }

    fn require_hash(self, actual: &BlobId, expected: &BlobId) -> Result<Tree> {
        if actual == expected {
            Ok(self)
        } else {
            Err(Error::integrity("its content does not match its hash"))
        }
    }

    /// The number of chunks of all files.
    pub fn chunks(&self) -> u64 {
        self.ids.len() / ID_BYTES as u64
    }

    pub fn get(&self, position: usize) -> Option<(&Node, FileChunks<'_>)> {
        self.nodes
            .get(position)
            .map(|(node, bytes)| (node, FileChunks::new(&self.ids, bytes.clone())))
    }

    pub fn nodes(&self) -> impl Iterator<Item = (&Node, FileChunks<'_>)> {
        (0..).map_while(|position| self.get(position))
    }
}

/// The kind of JSON value that the visitor expects.
#[derive(Clone, Copy)]
enum Level {
    Tree,
    Nodes,
    Node,
    Content,
}

/// Parses one level of a tree's JSON into `tree`.
struct TreeVisitor<'a> {
    tree: &'a mut Tree,
    level: Level,
}

#[derive(Deserialize)]
struct HexId(#[serde(with = "hex")] BlobId);

impl<'de> DeserializeSeed<'de> for TreeVisitor<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<(), D::Error> {
        match self.level {
            Level::Tree | Level::Node => json.deserialize_map(self),
            Level::Nodes | Level::Content => json.deserialize_option(self),
        }
    }
}

impl<'de> Visitor<'de> for TreeVisitor<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter) -> fmt::Result {
        f.write_str("a part of a directory")
    }

    fn visit_none<E>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_some<D: Deserializer<'de>>(self, json: D) -> Result<(), D::Error> {
        json.deserialize_seq(self)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<(), A::Error> {
        if let Level::Nodes = self.level {
            while list
                .next_element_seed(TreeVisitor { tree: self.tree, level: Level::Node })?
                .is_some()
            {}
            return Ok(());
        }
        while let Some(HexId(id)) = list.next_element()? {
            self.tree.ids.push(&id);
        }
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        let start = self.tree.ids.len();
        let mut fields = serde_json::Map::new();
        while let Some(key) = map.next_key::<String>()? {
            match (self.level, key.as_str()) {
                (Level::Tree, "nodes") => {
                    map.next_value_seed(TreeVisitor { tree: self.tree, level: Level::Nodes })?
                }
                (Level::Tree, _) => map.next_value::<IgnoredAny>().map(drop)?,
                (_, "content") => {
                    map.next_value_seed(TreeVisitor { tree: self.tree, level: Level::Content })?
                }
                _ => drop(fields.insert(key, map.next_value()?)),
            }
        }
        if let Level::Node = self.level {
            self.tree.nodes.push((
                serde_json::from_value(fields.into()).map_err(de::Error::custom)?,
                start..self.tree.ids.len(),
            ));
        }
        Ok(())
    }
}

/// A tree that is ready for a pack.
pub struct SealedTree {
    pub id: BlobId,
    pub bytes: Vec<u8>,
    pub size: u32,
}

/// Writes one tree. Nodes must be added in the order of their names, as readers search by name.
pub struct TreeWriter {
    json: BufWriter<HashingStream<zstd::Encoder<'static, Vec<u8>>>>,
    has_nodes: bool,
}

impl TreeWriter {
    pub fn new() -> Result<TreeWriter> {
        let mut json = BufWriter::with_capacity(
            BUFFER_BYTES,
            // The output starts with space for the nonce, so that it can be sealed in place.
            HashingStream::new(zstd::Encoder::new(vec![0; NONCE_BYTES], ZSTD_LEVEL)?),
        );
        json.write_all(br#"{"nodes":["#)?;
        Ok(TreeWriter { json, has_nodes: false })
    }

    /// Adds a node. `content` has the chunk IDs of a file, and is empty for other nodes.
    pub fn add(
        &mut self,
        mut node: Node,
        content: impl Iterator<Item = Result<BlobId>>,
    ) -> Result<()> {
        const CONTENT: &str = r#""content":["#;
        if std::mem::replace(&mut self.has_nodes, true) {
            self.json.write_all(b",")?;
        }
        node.content = node.is_file().then(Vec::new);
        let text = serde_json::to_string(&node).map_err(Error::internal)?;
        // The IDs are streamed into the node's empty `content` list. `CONTENT` cannot match inside
        // a name, where the quotes would be escaped.
        let (head, tail) =
            text.split_at(text.find(CONTENT).map_or(0, |offset| offset + CONTENT.len()));
        self.json.write_all(head.as_bytes())?;
        // The buffer holds `,"<ID in hex>"`. The first ID is written without the comma.
        let mut quoted = [b'"'; 2 * ID_BYTES + 3];
        quoted[0] = b',';
        for (position, id) in content.enumerate() {
            hex::encode_to_slice(id?, &mut quoted[2..2 + 2 * ID_BYTES]).map_err(Error::internal)?;
            self.json.write_all(&quoted[usize::from(position == 0)..])?;
        }
        Ok(self.json.write_all(tail.as_bytes())?)
    }

    pub fn finish(mut self, cipher: &Cipher) -> Result<SealedTree> {
        self.json.write_all(b"]}\n")?;
        let json = self.json.into_inner().map_err(|e| e.into_error())?;
        let too_large = |_| {
            Error::failed(
                ErrorCode::TooLarge,
                "a directory has too many files or too much data to be stored",
            )
        };
        let size = u32::try_from(json.len()).map_err(too_large)?;
        let (compressing, id) = json.finish();
        Ok(SealedTree { id, bytes: cipher.seal_in_place(compressing.finish()?)?, size })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{RngExt, SeedableRng, rngs::StdRng};
    use rustic_core::{
        Id,
        repofile::{self, MasterKey, Metadata, NodeType},
    };

    fn sample() -> repofile::Tree {
        let node = |name: &str, kind, ids: Option<u32>| Node {
            content: ids
                .map(|count| (0..count).map(|n| Id::new(hash(&n.to_le_bytes())).into()).collect()),
            ..Node::new_node(
                name.as_ref(),
                kind,
                Metadata { size: 7, mode: Some(0o600), ..Metadata::default() },
            )
        };
        let dir = Node { subtree: Some(Id::new([1; 32]).into()), ..node("d", NodeType::Dir, None) };
        let link = node("l", NodeType::from_link(Path::new(r#""content":["#)), None);
        let files = [("a\"content\":[", 2), ("empty", 0), ("large", 2500)]
            .map(|(name, ids)| node(name, NodeType::File, Some(ids)));
        repofile::Tree { nodes: [&files[..], &[dir, link]].concat() }
    }

    #[test]
    fn trees_are_read_and_written_as_the_library_does_it() {
        let (json, _) = sample().serialize().unwrap();
        let tree = Tree::parse(&json[..], &hash(&json), None).unwrap();
        let mut writer = TreeWriter::new().unwrap();
        let cipher = Cipher::new(MasterKey::new());
        tree.nodes().for_each(|(node, content)| writer.add(node.clone(), content).unwrap());
        let sealed = writer.finish(&cipher).unwrap();
        assert!(zstd::decode_all(&cipher.open(&sealed.bytes).unwrap()[..]).unwrap() == json);
        assert_eq!((sealed.id, sealed.size as usize), (hash(&json), json.len()));
        assert!(Tree::parse(&json[..], &[0; 32], None).is_err());
        assert!(Tree::parse_bytes(&json, &[0; 32], None).is_err());
        assert_eq!(Tree::parse_bytes(&json, &hash(&json), None).unwrap().nodes, tree.nodes);
        let empty = br#"{"nodes":null}"#;
        assert_eq!(Tree::parse(&empty[..], &hash(empty), None).unwrap().nodes().count(), 0);
    }

    #[test]
    fn changed_bytes_are_read_as_the_library_reads_them_or_refused() {
        let mut tree = sample();
        tree.nodes.remove(2);
        let (json, _) = tree.serialize().unwrap();
        for seed in 0..2000 {
            let mut rng = StdRng::seed_from_u64(seed);
            let mut json = json.clone();
            let offset = rng.random_range(0..json.len());
            json[offset] = b"\"[]{},:0an\\"[rng.random_range(0..11)];
            if let (Ok(ours), Ok(theirs)) = (
                Tree::parse(&json[..], &hash(&json), None),
                serde_json::from_slice::<repofile::Tree>(&json),
            ) {
                let with_content = |(node, content): (&Node, FileChunks)| {
                    (node.name.clone(), content.map(|id| Id::new(id.unwrap())).collect())
                };
                let expected = theirs.nodes.into_iter().map(|n| {
                    (n.name, n.content.into_iter().flatten().map(|id| id.into_inner()).collect())
                });
                assert_eq!(
                    ours.nodes().map(with_content).collect::<Vec<(_, Vec<_>)>>(),
                    expected.collect::<Vec<_>>(),
                    "seed {seed}"
                );
            }
        }
    }
}
