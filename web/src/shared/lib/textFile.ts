const ENCODING_OF_MARK: Record<string, string> = { '255,254': 'utf-16le', '254,255': 'utf-16be' };

/** Reads a file in UTF-8, or in UTF-16 with a byte-order mark. Rejects if it has invalid bytes. */
export async function textOf(file: Blob): Promise<string> {
  const bytes = new Uint8Array(await file.arrayBuffer());
  const encoding = ENCODING_OF_MARK[bytes.subarray(0, 2).join()] ?? 'utf-8';
  return new TextDecoder(encoding, { fatal: true }).decode(bytes);
}
