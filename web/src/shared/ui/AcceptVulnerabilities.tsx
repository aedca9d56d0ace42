import { Checkbox, Stack } from '@mantine/core';
import type { Vulnerability } from '~/api/schema';
import { Message } from './Message';
import { Sentence } from './Sentence';

interface Props {
  vulnerabilities: readonly Vulnerability[];
  intro?: string;
  label?: string;
  isAccepted: boolean;
  onChange: (isAccepted: boolean) => void;
}

/** Lists the known vulnerabilities of a build, and asks the user to accept them. */
export function AcceptVulnerabilities({
  vulnerabilities,
  intro = 'Only a build with known vulnerabilities is available for this version.',
  label = 'Create the cluster with these vulnerabilities',
  isAccepted,
  onChange,
}: Props) {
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
      </Sentence>
      <Checkbox
        label={label}
        checked={isAccepted}
        onChange={(event) => onChange(event.currentTarget.checked)}
      />
    </Stack>
  );
}
