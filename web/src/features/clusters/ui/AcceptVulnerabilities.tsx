import { Checkbox, Stack } from '@mantine/core';
import type { Vulnerability } from '~/api/schema';
import { Message } from '~/shared/ui/Message';
import { Sentence } from '~/shared/ui/Sentence';

interface Props {
  vulnerabilities: readonly Vulnerability[];
  isAccepted: boolean;
  onChange: (isAccepted: boolean) => void;
}

/** Lists the known vulnerabilities of the build that a new cluster would get, and asks the user to accept them. */
export function AcceptVulnerabilities({ vulnerabilities, isAccepted, onChange }: Props) {
  return (
    <Stack component="section" aria-label="Known vulnerabilities" gap="sm">
      <Sentence tone="warn" banner>
        Only a build with known vulnerabilities is available for this version.
        <ul style={{ margin: '4px 0 0', paddingLeft: 20 }}>
          {vulnerabilities.map(({ id, text }) => (
            <li key={id}>
              <strong>{id}</strong>: <Message text={text} />
            </li>
          ))}
        </ul>
      </Sentence>
      <Checkbox
        label="Create the cluster with these vulnerabilities"
        checked={isAccepted}
        onChange={(event) => onChange(event.currentTarget.checked)}
      />
    </Stack>
  );
}
