-- The machines that nodes run on.

CREATE TABLE hosts (
    id TEXT PRIMARY KEY,
    doc TEXT NOT NULL
);
