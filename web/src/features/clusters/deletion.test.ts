import { expect, it } from 'vitest';
import { deletionOf } from './deletion';

const of = (skipFinal: boolean, deleteBackups: boolean) => ({ skipFinal, deleteBackups });

it('sends each choice alone, and only where it was made', () => {
  expect(deletionOf(of(false, false), true)).toEqual({});
  expect(deletionOf(of(true, false), true)).toEqual({ skip_final_backup: true });
  expect(deletionOf(of(false, true), true)).toEqual({ delete_backups: true });
  expect(deletionOf(of(true, true), true)).toEqual({
    skip_final_backup: true,
    delete_backups: true,
  });
});

it('keeps the earlier backups where the server would delete them with the final one', () => {
  expect(deletionOf(of(true, false), false)).toEqual({
    skip_final_backup: true,
    keep_backups: true,
  });
  expect(deletionOf(of(false, false), false)).toEqual({});
});
