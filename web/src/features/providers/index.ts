export { monthlyText, priceText, sizeText, type MachineDraft, type Rented } from './model';
export { useFreshPrices, useProviders, useReloadProviders, useRented } from './queries';
export { MachinePicker } from './ui/MachinePicker';
