import { useEffect, useRef, useState } from 'react';
import { Checkbox, Stack, TextInput } from '@mantine/core';
import { CopyField } from '~/shared/ui/CopyField';
import { Sentence } from '~/shared/ui/Sentence';
import type { SshDraft } from '../ssh';

interface Props {
  hostKey: NonNullable<SshDraft['hostKey']>;
  onChange: (hostKey: SshDraft['hostKey']) => void;
}

/** A first key is confirmed with a click. Any other must be entered, as the machine prints it. */
export function HostKey({ hostKey, onChange }: Props) {
  const { fingerprint, changed, confirmed } = hostKey;
  const [text, setText] = useState('');
  const place = useRef<HTMLDivElement>(null);
  useEffect(() => {
    place.current?.scrollIntoView({ block: 'center' });
  }, []);
  const enter = (entered: string) => {
    setText(entered);
    onChange({ ...hostKey, confirmed: entered.split(/\s+/).includes(fingerprint) });
  };
  return (
    <Stack gap="sm" ref={place}>
      <div role="alert">
        <Sentence tone={changed ? 'bad' : 'warn'} banner>
          {changed
            ? 'The host key has changed. This may be a man-in-the-middle attack.'
            : 'Mainstay does not know this host key yet.'}{' '}
          The machine shows the fingerprint{' '}
          <code style={{ overflowWrap: 'anywhere' }}>{fingerprint}</code>. Compare it with the
          output of this command on the machine’s own console.
        </Sentence>
      </div>
      <CopyField
        value="ssh-keygen -lf /etc/ssh/ssh_host_ed25519_key.pub"
        what="the command"
        command
        multiline
        wraps
      />
      {changed ? (
        <TextInput
          label="Fingerprint that the command prints"
          placeholder="SHA256:…"
          value={text}
          onChange={(e) => enter(e.currentTarget.value)}
          error={text && !confirmed ? 'The fingerprints are not the same.' : undefined}
          autoComplete="off"
          spellCheck={false}
        />
      ) : (
        <Checkbox
          label="The fingerprints are the same"
          checked={confirmed}
          onChange={(e) => onChange({ ...hostKey, confirmed: e.currentTarget.checked })}
        />
      )}
    </Stack>
  );
}
