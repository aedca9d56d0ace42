import { Button, Group, Stack } from '@mantine/core';
import { IconDownload } from '@tabler/icons-react';
import { download } from '~/shared/lib/download';
import { CopyField } from '~/shared/ui/CopyField';
import { Sentence } from '~/shared/ui/Sentence';
import { keyFile } from '../model';

/** Lets the browser download `text` as a file with this name. */
export function save(text: string, name: string) {
  download(new Blob([`${text}\n`], { type: 'text/plain' }), name);
}

/** Shows a recovery key to copy or download. `name` is used for the name of the downloaded file. */
export function KeyShown({
  project,
  name,
  value,
}: {
  project: string;
  name: string;
  value: string;
}) {
  return (
    <Stack gap="sm">
      <Sentence tone="warn" banner>
        Anyone with this file and access to a storage can read every backup of the project {project}
        . Keep it on another machine. Viewing it is logged.
      </Sentence>
      <CopyField value={value} what="the recovery key" multiline wraps />
      <Group>
        <Button
          variant="default"
          leftSection={<IconDownload size={16} stroke={1.75} />}
          onClick={() => save(value, keyFile(project, name))}
        >
          Download recovery key
        </Button>
      </Group>
    </Stack>
  );
}
