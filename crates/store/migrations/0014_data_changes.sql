-- The transactions of clusters that are notable, or that a search has found. The WAL archive has all of them.

CREATE TABLE data_changes (
    id TEXT PRIMARY KEY,
    cluster TEXT NOT NULL,
    at BIGINT NOT NULL,
    notable BIGINT NOT NULL,
    doc TEXT NOT NULL
);
CREATE INDEX data_changes_list ON data_changes (cluster, notable, at);
CREATE INDEX data_changes_at ON data_changes (at);
