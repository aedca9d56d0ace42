export const MAX_SHARDS = 32;

export const MAX_SHARD_REPLICAS = 7;

/** The fewest with which a replica takes over by itself. */
export const USUAL_SHARDS = 3;
