import { useState } from 'react';
import type { Vulnerability } from '~/api/schema';
import { acceptance, vulnerabilitiesOf } from '~/shared/lib/vulnerabilities';
import { AcceptVulnerabilities } from '~/shared/ui/AcceptVulnerabilities';

/** Asks for consent after the server has refused a user's key prefixes because of known vulnerabilities. */
export function useConsent(error: Error | null) {
  const [accepted, setAccepted] = useState<readonly Vulnerability[]>([]);
  const refused = vulnerabilitiesOf(error);
  const isAccepted = accepted.length > 0;
  const vulnerabilities = isAccepted ? accepted : refused;
  return {
    isRefused: refused !== undefined,
    /** The part of the request that accepts them. */
    request: acceptance(accepted),
    field: vulnerabilities ? (
      <AcceptVulnerabilities
        vulnerabilities={vulnerabilities}
        refusal={refused && error}
        intro="The cluster's build has known vulnerabilities in the limits of users."
        label="Use the prefixes with these vulnerabilities"
        isAccepted={isAccepted}
        onChange={(isChecked) => setAccepted(isChecked ? vulnerabilities : [])}
      />
    ) : null,
  };
}
