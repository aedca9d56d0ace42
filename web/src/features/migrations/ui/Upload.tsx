import { useState, type FormEvent, type ReactNode } from 'react';
import { Button, FileInput, Progress, Stack, Text } from '@mantine/core';
import { bytes } from '~/shared/lib/bytes';
import { DialogFooter } from '~/shared/ui/DialogFooter';
import { Sentence } from '~/shared/ui/Sentence';
import { useUploadDump } from '../queries';

interface Props {
  project: string;
  cluster: string;
  /** Which files the engine loads. */
  formats?: string | null;
  /** The fields that a migration from a server has too. */
  fields: ReactNode;
  error: unknown;
  busy: boolean;
  onUploaded: () => void;
  onClose: () => void;
}

export function Upload({
  project,
  cluster,
  formats,
  fields,
  error,
  busy,
  onUploaded,
  onClose,
}: Props) {
  const [file, setFile] = useState<File | null>(null);
  const [tried, setTried] = useState(false);
  const { upload, sent } = useUploadDump(project, cluster);
  const submit = (event: FormEvent) => {
    event.preventDefault();
    setTried(true);
    if (file) upload.mutate(file, { onSuccess: onUploaded });
  };
  return (
    <form onSubmit={submit}>
      <Stack gap="md">
        <FileInput
          label="Dump file"
          description={formats}
          placeholder="Choose a file"
          value={file}
          onChange={setFile}
          disabled={upload.isPending}
          error={tried && !file ? 'Choose a file.' : undefined}
        />
        {upload.isPending ? null : fields}
        <Sentence tone="idle">
          The database in {cluster} must be empty. Nothing is loaded until you start the import.
        </Sentence>
        {upload.isPending && file ? (
          <div>
            <Progress
              value={(sent / Math.max(file.size, 1)) * 100}
              aria-label="Upload, percent done"
            />
            <Text size="sm" c="dimmed" mt={4}>
              Uploaded {bytes(sent)} of {bytes(file.size)}. Closing this dialog cancels the upload.
            </Text>
          </div>
        ) : null}
        <DialogFooter error={upload.error ?? error}>
          <Button variant="default" onClick={onClose}>
            Cancel
          </Button>
          <Button type="submit" loading={upload.isPending || busy}>
            Upload and check
          </Button>
        </DialogFooter>
      </Stack>
    </form>
  );
}
