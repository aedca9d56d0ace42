import { useState } from 'react';
import { Button, Card, FileButton, Group, PasswordInput, Select, Stack, Text } from '@mantine/core';
import type { Storage } from '~/api/schema';
import { textOf } from '~/shared/lib/textFile';
import { ActError } from '~/shared/ui/ErrorCard';
import { ActButton } from '~/shared/ui/RoleGate';
import { Sentence } from '~/shared/ui/Sentence';
import { keySays } from '../model';
import { useTryKey } from '../queries';
import classes from './Recovery.module.css';

/** Tries a key as it would be tried on an empty machine: with nothing but the key and the storage. */
export function RehearseCard({
  project,
  storages,
}: {
  project: string;
  storages: readonly Storage[];
}) {
  const [storage, setStorage] = useState<string>();
  const [text, setText] = useState('');
  const [fileError, setFileError] = useState<string>();
  const keyTest = useTryKey(project);
  const chosen = storage ?? storages[0]?.name ?? '';
  const result =
    keyTest.data && keyTest.variables.key === text
      ? keySays(keyTest.data, keyTest.variables.storage)
      : undefined;
  const enter = (key: string) => {
    setText(key);
    setFileError(undefined);
  };
  const read = (file: File) =>
    textOf(file).then(
      (key) => enter(key.trim()),
      () => setFileError('This is not a text file. Save it as UTF-8.'),
    );
  const run = () => keyTest.mutate({ key: text, storage: chosen });
  return (
    <Card
      withBorder
      padding="md"
      radius="md"
      component="section"
      aria-label="Test your key"
      className={classes.screen}
    >
      <h2 className={classes.title}>Test your key</h2>
      <Stack gap="sm">
        <Text>Check that this key can open your backups.</Text>
        <Select
          label="Storage"
          data={storages.map((s) => s.name)}
          value={chosen || null}
          onChange={(next) => setStorage(next ?? undefined)}
          allowDeselect={false}
        />
        <PasswordInput
          label="Recovery key"
          description="Used for this test only, not saved"
          value={text}
          onChange={(e) => enter(e.currentTarget.value)}
          error={fileError}
          autoComplete="off"
          visibilityToggleButtonProps={{ 'aria-label': 'Show the recovery key', tabIndex: 0 }}
        />
        <Group gap="sm">
          <FileButton onChange={(file) => void (file && read(file))}>
            {(props) => (
              <Button variant="default" {...props}>
                Choose file
              </Button>
            )}
          </FileButton>
          <ActButton
            needs="owner"
            variant="default"
            loading={keyTest.isPending}
            blocked={
              (text.trim() === '' || !chosen) &&
              'Paste the recovery key, or choose the file that contains it.'
            }
            onClick={run}
          >
            Check a key
          </ActButton>
        </Group>
        {result ? <Sentence tone={result.tone}>{result.text}</Sentence> : null}
        <ActError error={keyTest.error} />
      </Stack>
    </Card>
  );
}
