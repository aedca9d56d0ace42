import { useState } from 'react';
import { Checkbox, Stack } from '@mantine/core';
import type { Vulnerability } from '~/api/schema';
import { ErrorMessage, Message } from './Message';
import { Sentence } from './Sentence';

/** A longer refusal is folded. */
const MAX_UNFOLDED_LENGTH = 400;

interface Props {
  vulnerabilities: readonly Vulnerability[];
  /** The server's refusal, which says why no fixed build is used and how to get one. */
  refusal?: Error | null;
  intro?: string;
  label?: string;
  isAccepted: boolean;
  onChange: (isAccepted: boolean) => void;
}

/** Lists the known vulnerabilities of a build, and asks the user to accept them. */
export function AcceptVulnerabilities({
  vulnerabilities,
  refusal,
  intro = 'Only a build with known vulnerabilities is available for this version.',
  label = 'Create the cluster with these vulnerabilities',
  isAccepted,
  onChange,
}: Props) {
  // The consent ends the refusal. Its text stays, so that the checkbox does not move.
  const [lastRefusal, setLastRefusal] = useState(refusal);
  if (refusal && refusal !== lastRefusal) setLastRefusal(refusal);
  return (
    <Stack component="section" aria-label="Known vulnerabilities" gap="sm">
      <Sentence tone="warn" banner>
        {intro}
        <ul style={{ margin: '4px 0 0', paddingLeft: 20 }}>
          {vulnerabilities.map(({ id, text }) => (
            <li key={id}>
              <strong>{id}</strong>: <Message text={text} />
            </li>
          ))}
        </ul>
        {lastRefusal ? (
          <details open={lastRefusal.message.length <= MAX_UNFOLDED_LENGTH}>
            <summary style={{ cursor: 'pointer', padding: '4px 0' }}>Why, and what to do</summary>
            <ErrorMessage error={lastRefusal} />
          </details>
        ) : null}
      </Sentence>
      <Checkbox
        label={label}
        checked={isAccepted}
        onChange={(event) => onChange(event.currentTarget.checked)}
      />
    </Stack>
  );
}
