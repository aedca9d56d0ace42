import { Loader, Select, Stack, Text } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import { ErrorCard } from '~/shared/ui/ErrorCard';
import { Sentence } from '~/shared/ui/Sentence';
import { KINDS, priceText, sizeText, type MachineDraft, type Rented } from '../model';
import { machinePlansQuery, providersQuery, regionsQuery } from '../queries';

const loading = <Loader size={16} role="img" aria-label="Loading" />;

/**
 * Three selects for a machine to rent: provider, region and plan. A new provider clears the other two. A new region keeps the plan's name,
 * which counts if that region offers it too.
 */
export function MachinePicker({
  project,
  value,
  onChange,
}: {
  project: string;
  value: Rented;
  onChange: (draft: MachineDraft) => void;
}) {
  const { provider, region, offer } = value;
  const providers = useQuery(providersQuery(project));
  const regions = useQuery(regionsQuery(project, provider));
  const plans = useQuery(machinePlansQuery(project, provider, region));
  const byName = new Map(plans.data?.map((p) => [p.name, p]));
  const note = (name: string) => {
    const plan = byName.get(name);
    return plan?.unavailable ? `Unavailable: ${plan.unavailable}` : priceText(plan?.price);
  };
  return (
    <Stack gap="md" maw={520}>
      <Select
        label="Provider"
        placeholder="Choose a provider"
        data={providers.data?.map((p) => ({
          value: p.name,
          label: `${p.name} (${KINDS[p.kind] ?? p.kind})`,
        }))}
        value={provider ?? null}
        onChange={(next) => onChange({ provider: next ?? undefined })}
        rightSection={providers.isLoading ? loading : undefined}
        allowDeselect={false}
      />
      {providers.error ? (
        <ErrorCard
          error={providers.error}
          things="the providers"
          retry={() => void providers.refetch()}
        />
      ) : null}
      <Select
        key={`regions ${provider}`}
        label="Region"
        placeholder="Choose a region"
        data={regions.data?.map((r) => ({
          value: r.name,
          label: r.title === r.name ? r.name : `${r.name} · ${r.title}`,
        }))}
        value={region ?? null}
        onChange={(next) => onChange({ provider, region: next ?? undefined, plan: value.plan })}
        disabled={!regions.data}
        rightSection={regions.isLoading ? loading : undefined}
        nothingFoundMessage="No matching region"
        allowDeselect={false}
        searchable
      />
      {regions.error ? (
        <ErrorCard
          error={regions.error}
          things="the regions"
          retry={() => void regions.refetch()}
        />
      ) : null}
      <Select
        key={`plans ${provider} ${region}`}
        label="Plan"
        description="The cheapest plan is first. Type to search, e.g. 4 CPUs."
        placeholder="Choose a plan"
        data={plans.data?.map((p) => ({
          value: p.name,
          label: sizeText(p),
          disabled: Boolean(p.unavailable),
        }))}
        renderOption={({ option }) => (
          <div>
            {option.label}
            <Text size="xs">{note(option.value)}</Text>
          </div>
        )}
        value={offer?.name ?? null}
        onChange={(next) => onChange({ provider, region, plan: next ?? undefined })}
        disabled={!plans.data}
        rightSection={plans.isFetching ? loading : undefined}
        nothingFoundMessage={
          plans.data?.length ? 'No matching plan' : 'The provider lists no plans in this region'
        }
        comboboxProps={{ keepMounted: false }}
        maxDropdownHeight={320}
        allowDeselect={false}
        searchable
      />
      {plans.error ? (
        <ErrorCard error={plans.error} things="the plans" retry={() => void plans.refetch()} />
      ) : null}
      {offer ? (
        <Sentence tone={offer.price ? 'idle' : 'warn'}>
          {offer.price
            ? `One machine costs ${priceText(offer.price)}. Traffic is not included.`
            : 'Price unknown. See the provider’s price list.'}
        </Sentence>
      ) : null}
    </Stack>
  );
}
