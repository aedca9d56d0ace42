import { expect, it } from 'vitest';
import { textOf } from './textFile';

it('reads a key however it was saved', async () => {
  const wide = (order: boolean) =>
    new Uint8Array(
      [...'\ufeffkey\r\n'].flatMap((c) =>
        order
          ? [c.charCodeAt(0) & 255, c.charCodeAt(0) >> 8]
          : [c.charCodeAt(0) >> 8, c.charCodeAt(0) & 255],
      ),
    );
  const saved = [new TextEncoder().encode('\ufeffkey\r\n'), wide(true), wide(false)];
  expect(await Promise.all(saved.map((bytes) => textOf(new Blob([bytes]))))).toEqual([
    'key\r\n',
    'key\r\n',
    'key\r\n',
  ]);
});

it('refuses invalid bytes', async () => {
  await expect(textOf(new Blob([new Uint8Array([0x63, 0xe9])]))).rejects.toThrow();
});
